# Async cells, tasks and callbacks, asyncio primitives in variables, threads, locks, queues, context variables.
# %% case: asy_top_level_await_results
import asyncio
async def asy_fetch(k, d=0.001):
    await asyncio.sleep(d); asy_done.append(k); return {"k": k}
asy_done = []
asy_rows = await asyncio.gather(*(asy_fetch(i, 0.01 * (3 - i)) for i in range(3)))
# %%
asy_rows[0]["k"] = "edited"; asy_first = asy_rows[0]
async with asyncio.timeout(5) as asy_to:
    asy_one = await asy_fetch("x")
# %% check
assert asy_rows[0] is asy_first and asy_first == {"k": "edited"} and [r["k"] for r in asy_rows[1:]] == [1, 2]
assert asy_done == [2, 1, 0, "x"] and asy_one == {"k": "x"} and not asy_to.expired()
r = await asy_fetch("again"); assert r == {"k": "again"} and asy_done[-1] == "again"
# %% case: asy_locks_events_queues
import asyncio
asy_lock, asy_ev, asy_sem, asy_q = asyncio.Lock(), asyncio.Event(), asyncio.Semaphore(2), asyncio.Queue(maxsize=3)
asy_pq = asyncio.PriorityQueue()
asy_item = [1]
await asy_lock.acquire(); asy_ev.set(); await asy_sem.acquire()
asy_q.put_nowait(asy_item); asy_q.put_nowait("b")
# %%
asy_pq.put_nowait((2, "two")); asy_pq.put_nowait((1, "one"))
asy_cond = asyncio.Condition(asy_lock)
# %% check
import asyncio
assert asy_lock.locked() and asy_ev.is_set() and not asy_sem.locked() and asy_q.qsize() == 2 and asy_q.maxsize == 3
assert asy_cond._lock is asy_lock and asy_cond.locked()
asy_lock.release(); assert not asy_cond.locked()
async with asy_lock: pass
await asy_sem.acquire(); assert asy_sem.locked()
x = await asy_q.get(); asy_q.task_done(); assert x is asy_item and await asy_pq.get() == (1, "one") and await asy_pq.get() == (2, "two")
asy_q.put_nowait(1); asy_q.put_nowait(2); assert asy_q.full()
assert await asyncio.wait_for(asy_ev.wait(), 1) is True
# %% case: asy_finished_task_and_future
import asyncio
async def asy_compute(): return [1, 2]
async def asy_break(): raise LookupError("no row")
asy_t1 = asyncio.ensure_future(asy_compute()); asy_t2 = asyncio.create_task(asy_break(), name="breaker")
asy_wait = await asyncio.wait({asy_t1, asy_t2})
# %%
asy_res = asy_t1.result()
asy_fut = asyncio.get_running_loop().create_future(); asy_fut.set_result(asy_res)
# %% check
import asyncio
assert asy_t1.done() and asy_t1.result() is asy_res and asy_fut.result() is asy_res and (await asy_t1) is asy_res
assert isinstance(asy_t2.exception(), LookupError) and asy_t2.get_name() == "breaker" and asy_wait[0] == {asy_t1, asy_t2}
# %% case: asy_callback_fires_after_cell [open]
# A callback that still waits when the session moves stays behind, and NB0421 names it.
import asyncio
asy_cb_log = []
asy_handle = asyncio.get_running_loop().call_later(0.01, asy_cb_log.append, "late")
asyncio.get_running_loop().call_soon(asy_cb_log.append, "soon")
del asy_handle
# %%
import asyncio
await asyncio.sleep(0.05)
asy_cb_copy = list(asy_cb_log)
# %% check
assert asy_cb_copy == ["soon", "late"] == asy_cb_log
# %% case: asy_pending_task_across_cells [alone] [pinned]
import asyncio
asy_ticks = []
async def asy_ticker():
    for i in range(100):
        asy_ticks.append(i); await asyncio.sleep(0.005)
asy_pending = asyncio.create_task(asy_ticker())
# %%
await asyncio.sleep(0.02)
asy_got_some = not asy_pending.done() and len(asy_ticks) > 1
# %% check
assert asy_got_some and not asy_pending.cancelled()
asy_pending.cancel()
import asyncio
try:
    await asy_pending
except asyncio.CancelledError:
    pass
assert asy_pending.cancelled() and asy_ticks == list(range(len(asy_ticks)))
# %% case: asy_what_a_pending_task_changes [alone] [open]
# The task stays behind when the session moves, and NB0421 names it.
import asyncio
asy_seen = []
async def asy_watcher():
    for i in range(1000):
        asy_seen.append(i); await asyncio.sleep(0.005)
asy_watching = asyncio.create_task(asy_watcher())
# %%
asy_first = len(asy_seen)
await asyncio.sleep(0.1)
asy_grew = len(asy_seen) > asy_first + 1
# %% check
assert asy_grew
# %% case: asy_unstarted_coroutine_and_generators
import asyncio
async def asy_agen(n):
    for i in range(n): yield i
class AsyCtx:
    log = []
    async def __aenter__(self): self.log.append("in"); return self
    async def __aexit__(self, *a): self.log.append("out")
asy_sum = sum([v async for v in asy_agen(4)])
async with AsyCtx() as asy_ctx:
    asy_ctx.tag = asy_sum
# %%
asy_map = {i: i * i async for i in asy_agen(3)}
# %% check
assert asy_sum == 6 and asy_ctx.tag == 6 and AsyCtx.log == ["in", "out"] and asy_map == {0: 0, 1: 1, 2: 4}
async with asy_ctx: pass
assert AsyCtx.log == ["in", "out"] * 2 and type(asy_ctx) is AsyCtx
# %% case: asy_contextvars_set_in_cells [alone]
import contextvars
asy_cv = contextvars.ContextVar("asy_cv", default="none")
asy_cv2 = contextvars.ContextVar("asy_cv2")
asy_ctx_obj = contextvars.copy_context()
asy_ctx_obj.run(asy_cv.set, {"req": 1})
# %%
asy_in = asy_ctx_obj.run(asy_cv.get)
# %% check
assert asy_cv.get() == "none" and asy_cv.name == "asy_cv"
assert asy_ctx_obj[asy_cv] is asy_in == {"req": 1} and asy_cv2 not in asy_ctx_obj
try:
    asy_cv2.get()
except LookupError:
    pass
else:
    raise AssertionError
# %% case: thr_finished_threads_and_results
import threading, queue
thr_out = {}
class ThrWorker(threading.Thread):
    def __init__(self, k): super().__init__(name=f"thr-{k}"); self.k = k
    def run(self): self.value = self.k ** 2; thr_out[self.k] = self
thr_ws = [ThrWorker(i) for i in (2, 3)]
for thr_w in thr_ws: thr_w.start()
for thr_w in thr_ws: thr_w.join()
# %%
thr_fresh = ThrWorker(9)
# %% check
assert [w.value for w in thr_ws] == [4, 9] and thr_out[2] is thr_ws[0] and not thr_ws[0].is_alive() and thr_w is thr_ws[1]
assert thr_ws[1].name == "thr-3" and thr_ws[0].ident is not None and thr_fresh.ident is None
try:
    thr_ws[0].start()
except RuntimeError:
    pass
else:
    raise AssertionError("a finished thread may not start again")
thr_fresh.start(); thr_fresh.join(); assert thr_out[9].value == 81
# %% case: thr_locks_held_and_free
import threading
class ThrSafe:
    def __init__(self): self._lock = threading.Lock(); self.rl = threading.RLock(); self.n = 0
    def inc(self):
        with self._lock: self.n += 1
        return self.n
thr_safe = ThrSafe(); thr_same = thr_safe._lock
thr_held = threading.Lock(); thr_held.acquire()
thr_rl = threading.RLock(); thr_rl.acquire(); thr_rl.acquire()
# %%
thr_safe.inc(); thr_cond = threading.Condition(thr_safe.rl); thr_sem = threading.BoundedSemaphore(2); thr_sem.acquire()
thr_evt = threading.Event(); thr_evt.set(); thr_bar = threading.Barrier(2)
# %% check
import threading
assert thr_safe.inc() == 2 and thr_same is thr_safe._lock and not thr_same.locked() and thr_held.locked()
assert thr_held.acquire(blocking=False) is False; thr_held.release(); assert not thr_held.locked()
got = []
t = threading.Thread(target=lambda: got.append(thr_rl.acquire(blocking=False))); t.start(); t.join(); assert got == [False]
thr_rl.release(); thr_rl.release()
def thr_try():
    got.append(thr_rl.acquire(blocking=False)); thr_rl.release()
t = threading.Thread(target=thr_try); t.start(); t.join(); assert got == [False, True]
with thr_cond: assert thr_cond._lock is thr_safe.rl
thr_sem.release()
try:
    thr_sem.release()
except ValueError:
    pass
else:
    raise AssertionError
assert thr_evt.is_set() and thr_bar.parties == 2
# %% case: thr_queues_with_content
import queue
thr_q, thr_lq, thr_sq = queue.Queue(4), queue.LifoQueue(), queue.SimpleQueue()
thr_elem = {"id": 1}
for thr_e in (thr_elem, "b"): thr_q.put(thr_e); thr_lq.put(thr_e); thr_sq.put(thr_e)
thr_q.get(); thr_q.put(thr_elem)
# %%
thr_lq.mutex, thr_q.unfinished_tasks
# %% check
assert thr_q.qsize() == 2 and thr_q.get() == "b" and thr_q.get() is thr_elem and thr_lq.get() == "b" and thr_lq.get() is thr_elem
assert thr_sq.qsize() == 2 and thr_sq.get() is thr_elem and thr_sq.get() == "b" and thr_sq.empty()
assert thr_q.unfinished_tasks == 3
for _k in range(3): thr_q.task_done()
thr_q.join()
# %% case: thr_executor_and_futures
from concurrent.futures import ThreadPoolExecutor, Future, wait
thr_seen = []
with ThreadPoolExecutor(2) as thr_pool:
    thr_futs = {thr_pool.submit(pow, b, 2): b for b in (3, 4)}
thr_bad = None
with ThreadPoolExecutor(1) as thr_pool2:
    thr_bad = thr_pool2.submit(int, "x")
# %%
thr_manual = Future(); thr_manual.add_done_callback(lambda f: thr_seen.append(f.result()))
# %% check
assert {b: f.result() for f, b in thr_futs.items()} == {3: 9, 4: 16} and type(thr_bad.exception()) is ValueError
assert not thr_manual.done() and thr_seen == []
thr_manual.set_result(5); assert thr_seen == [5]
try:
    thr_pool.submit(print)
except RuntimeError:
    pass
else:
    raise AssertionError("the pool was shut down")
# %% case: thr_local_and_main_thread [alone]
import threading
thr_tls = threading.local(); thr_tls.conn = {"open": True}
class ThrLocal(threading.local):
    made = 0
    def __init__(self, tag): self.tag = tag; ThrLocal.made += 1
thr_mine = ThrLocal("t")
thr_main = threading.main_thread()
# %%
thr_tls.conn["n"] = 1; thr_conn = thr_tls.conn; thr_mine.more = thr_tls
# %% check
import threading
assert thr_tls.conn is thr_conn == {"open": True, "n": 1} and thr_mine.tag == "t" and thr_mine.more is thr_tls and ThrLocal.made == 1
seen = []
t = threading.Thread(target=lambda: seen.append((hasattr(thr_tls, "conn"), thr_mine.tag, hasattr(thr_mine, "more")))); t.start(); t.join()
assert seen == [(False, "t", False)] and ThrLocal.made == 2 and thr_main is threading.main_thread()
# %% case: thr_running_thread [alone] [pinned]
import threading
thr_stop = threading.Event(); thr_beats = []
def thr_loop():
    while not thr_stop.wait(0.005): thr_beats.append(1)
thr_live = threading.Thread(target=thr_loop, daemon=True); thr_live.start()
# %%
import time; time.sleep(0.03); thr_any = bool(thr_beats)
# %% check
import time
assert thr_any and thr_live.is_alive()
n = len(thr_beats); time.sleep(0.1); assert len(thr_beats) > n
thr_stop.set(); thr_live.join(2); assert not thr_live.is_alive()
# %% case: thr_timer_and_hooks [alone]
import threading
thr_hooked = []
threading.excepthook = lambda a: thr_hooked.append((a.exc_type.__name__, a.thread.name))
threading.stack_size(512 * 1024)
thr_timer = threading.Timer(0.01, lambda: thr_hooked.append("timer")); thr_timer.start(); thr_timer.join()
# %%
def thr_boom(): raise KeyError("x")
thr_b = threading.Thread(target=thr_boom, name="boomer"); thr_b.start(); thr_b.join()
# %% check
import threading
assert thr_hooked == ["timer", ("KeyError", "boomer")] and threading.stack_size() == 512 * 1024
t = threading.Thread(target=thr_boom, name="second"); t.start(); t.join()
assert thr_hooked[-1] == ("KeyError", "second") and thr_timer.finished.is_set() and not thr_timer.is_alive()
