/*
 * Copies between a device and page-locked memory, for `runtime.c`. Each takes effect as late as CUDA allows ("API synchronization
 * behavior"), so a buffer that is reused or read too early gives wrong bytes every time, and not only in a rare race.
 */

/* A full queue makes the caller wait, as CUDA's does. */
enum { MAX_QUEUED = 1024 };
/* Smaller copies are never delayed or garbled, so that they read no file. */
enum { DELAYED_BYTES = 64 << 10 };

enum direction { TO_DEVICE, TO_HOST };
/* Later work of a stream sees what came before it, but the host sees it only after a synchronisation. */
enum observer { STREAM, HOST };

/* All that a stream was given, up to the entry of this number. */
struct mark {
    cudaStream_t stream;
    int device;
    long long number;
};

/* A copy, or, without bytes, a wait for another stream. */
struct entry {
    struct entry *next;
    struct mark place, awaited;
    enum direction direction;
    char *target;
    const char *source;
    size_t bytes;
    /* The bytes that have left the device, and that the host cannot see yet. */
    char *under_way;
    int was_polled, has_waited, is_done;
};

static pthread_mutex_t queue_lock = PTHREAD_MUTEX_INITIALIZER;
static struct entry *queue;
static _Atomic long long issued, queued;

/* The counters are a mapped file, so they cost no call and outlast the process. */
static _Atomic uint64_t *moved;

static void map_counters(void) {
    int file = open(AT("processes/%d-%lld/moved", getpid(), began(getpid())), O_RDWR | O_CREAT | O_CLOEXEC, 0666);
    if (file < 0 || ftruncate(file, 2 * sizeof *moved)) abort();
    if ((moved = mmap(NULL, 2 * sizeof *moved, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0)) == MAP_FAILED) abort();
    close(file);
}

static void cross_bus(const struct entry *copy, char *target) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, map_counters);
    size_t bytes = copy->bytes;
    moved[copy->direction] += bytes;
    long long rate = bytes < DELAYED_BYTES ? 0 : read_number(AT("copy_rate"), 0);
    long long end = rate > 0 ? now_ns() + (long long)(1e9 * (double)bytes / (double)rate) : 0;
    memcpy(target, copy->source, bytes);
    if (bytes >= DELAYED_BYTES && copy->direction == TO_DEVICE && DRIVER(standInGarbles, copy->place.device)) target[2] += 16;
    while (now_ns() < end) clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &(struct timespec){end / 1000000000, end % 1000000000}, NULL);
}

static struct mark end_of(cudaStream_t stream, int device) {
    int is_default = !stream || stream == cudaStreamLegacy || stream == cudaStreamPerThread;
    return is_default ? (struct mark){NULL, device, issued} : (struct mark){stream, *(int *)stream, issued};
}

static int is_before(const struct entry *entry, struct mark mark) {
    return !entry->is_done && entry->place.stream == mark.stream && entry->place.device == mark.device && entry->place.number <= mark.number;
}

static void arrive(struct entry *entry) {
    memcpy(entry->target, entry->under_way, entry->bytes);
    entry->is_done = 1;
}

static void carry_out(struct entry *entry, enum observer observer) {
    if (entry->under_way) {
        if (observer == HOST) arrive(entry);
        return;
    }
    record_work(entry->place.device);
    /* An upload reads what earlier downloads have written. */
    for (struct entry *it = queue; entry->direction == TO_DEVICE && it != entry; it = it->next)
        if (it->under_way && !it->is_done && it->target < entry->source + entry->bytes && entry->source < it->target + it->bytes) arrive(it);
    entry->is_done = entry->direction == TO_DEVICE || observer == HOST;
    if (!entry->is_done && !(entry->under_way = malloc(entry->bytes))) abort();
    cross_bus(entry, entry->is_done ? entry->target : entry->under_way);
}

static void run_until(struct mark mark, enum observer observer) {
    for (struct entry *entry = queue; entry; entry = entry->next) {
        if (!is_before(entry, mark)) continue;
        if (entry->bytes) {
            carry_out(entry, observer);
        } else if (observer == HOST || !entry->has_waited) {
            run_until(entry->awaited, observer);
            entry->has_waited = 1;
            entry->is_done = observer == HOST;
        }
    }
}

static void drop_done(void) {
    for (struct entry **link = &queue, *entry; (entry = *link);) {
        if (!entry->is_done) {
            link = &entry->next;
            continue;
        }
        *link = entry->next;
        free(entry->under_way);
        free(entry);
        queued--;
    }
}

static void reach(struct mark mark, enum observer observer) {
    if (!queued) return;
    pthread_mutex_lock(&queue_lock);
    run_until(mark, observer);
    drop_done();
    pthread_mutex_unlock(&queue_lock);
}

/* Finishes the streams of a device, or of all devices with -1. */
static void finish_streams(int device) {
    pthread_mutex_lock(&queue_lock);
    for (struct entry *entry = queue; entry; entry = entry->next)
        if (!entry->is_done && (device < 0 || entry->place.device == device)) run_until(entry->place, HOST);
    drop_done();
    pthread_mutex_unlock(&queue_lock);
}

/* A copy is not ready at the first query. The second one finishes it, so that a loop of queries ends. */
static cudaError_t query(struct mark mark) {
    int is_ready = 1;
    pthread_mutex_lock(&queue_lock);
    for (struct entry *entry = queue; entry; entry = entry->next)
        if (is_before(entry, mark) && !entry->was_polled++) is_ready = 0;
    pthread_mutex_unlock(&queue_lock);
    if (is_ready) reach(mark, HOST);
    return is_ready ? cudaSuccess : cudaErrorNotReady;
}

static void enqueue(struct entry entry) {
    if (queued >= MAX_QUEUED) finish_streams(-1);
    pthread_mutex_lock(&queue_lock);
    struct entry **link = &queue;
    while (*link) link = &(*link)->next;
    if (!(*link = malloc(sizeof entry))) abort();
    entry.place.number = ++issued;
    **link = entry;
    queued++;
    pthread_mutex_unlock(&queue_lock);
}
