"""Keras and TensorFlow go on in another process as they do in a plain kernel. Their import is slow, so each session checks much."""

from __future__ import annotations

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving
from test_hidden_holds import check_left_behind

pytestmark = pytest.mark.heavy

MODELS = """
import keras, numpy as np
from keras import layers
keras.utils.set_random_seed(1)
x, y = np.random.rand(16, 4).astype("f4"), np.random.rand(16, 1).astype("f4")
class Scale(layers.Layer):
    def build(self, shape): self.parts, self.w = {"inner": [layers.Dense(3)]}, self.add_weight(shape=(), initializer="ones")
    def call(self, x): return self.parts["inner"][0](x) * self.w
first = layers.Dense(3, "swish", activity_regularizer="l2")
model = keras.Sequential([keras.Input((4,)), first, layers.BatchNormalization(), layers.Dropout(0.3), Scale(), layers.Dense(1)])
features = keras.Model(model.inputs[0], first.output * 2)
optimizer = keras.optimizers.AdamW(keras.optimizers.schedules.ExponentialDecay(0.1, 2, 0.5))
model.compile(optimizer, "mse", metrics=["mae"])
stop = keras.callbacks.EarlyStopping(restore_best_weights=True)
"""
FIT = """
history = model.fit(x, y, 8, 2, verbose=0, validation_data=(x, y), shuffle=False, callbacks=[stop])
print(history.history, history.model is model, int(optimizer.iterations), len(model.weights), features.predict(x, verbose=0).sum())
print(layers.Dense(1).name, float(keras.random.normal(())))
"""
SAVE = "features.save('f.keras'); float(keras.saving.load_model('f.keras').predict(x, verbose=0).sum())"


@pytest.mark.parametrize("backend", ["tensorflow", "jax", "torch"])
def test_a_keras_model_trains_on_with_the_same_losses(backend: str) -> None:
    check_beside_plain([MODELS, MOVE, FIT, MOVE, FIT, CRASH, FIT, SAVE], KERAS_BACKEND=backend)


MAKING = """
import keras, tensorflow as tf
tf.random.set_seed(3)
K, v = 2.0, tf.Variable([1.0, 2.0], name="v")
assigned, grows, dice = v.assign_add([1, 1]), tf.Variable([1], shape=[None]), tf.random.Generator.from_seed(1)
values = [tf.constant(b"a\\0"), tf.ones(2, tf.bfloat16), tf.zeros((0, 2)), tf.ragged.constant([[1], []]), tf.sparse.eye(1), tf.range(1e6)]
@tf.function
def f(x, flag=None):
    print("tracing f")
    for _ in tf.range(2):
        x = x * K if x > 0 else x
    return {"sum": tf.reduce_sum(v * x), "flag": flag}
class Net(tf.Module):
    def __init__(self): self.ws, self.named, self.pair = [tf.Variable(1.0)], {"b": tf.Variable(0.5)}, (tf.Variable(2.0), 1)
    @tf.function
    def __call__(self, x):
        print("tracing net")
        return self.ws[0] * x + self.named["b"] * self.pair[0]
net, optimizer = Net(), keras.optimizers.Adam(0.1)
@tf.function
def step(net, x):
    with tf.GradientTape() as tape: loss = net(x) ** 2
    optimizer.apply(tape.gradient(loss, net.trainable_variables), net.trainable_variables)
    return loss
data = tf.data.Dataset.range(6).map(lambda it: it * int(K)).cache().batch(4).prefetch(1)
fixed = tf.data.Dataset.from_tensor_slices({"a": list("abcde")}).shuffle(5, reshuffle_each_iteration=False)
words = keras.layers.TextVectorization()
words.adapt(["a b b c"])
checkpoint = tf.train.Checkpoint(net=net)
"""
USING = """
with tf.GradientTape() as tape: result = f(tf.constant(1.0))
print(result, tape.gradient(result["sum"], v), step(net, tf.constant(2.0)), net(tf.constant(1.0)), f.experimental_get_tracing_count())
K += 1
v.assign_add([1, 1]), grows.assign(tf.concat([grows, [2]], 0))
print(v, assigned.numpy(), grows, values, dice.normal(()), tf.random.normal(()), words(["c b x"]))
print(data, len(data), list(data.map(tf.negative)), list(fixed.as_numpy_iterator()), checkpoint.save("saved/net"))
"""
EXPORT = "tf.saved_model.save(net, 'net'); print(tf.saved_model.load('net')(tf.constant(1.0)), f(tf.constant(1.0), 'new'))"


def test_variables_traced_functions_datasets_and_seeds_move() -> None:
    check_beside_plain([MAKING, USING, MOVE, USING, CRASH, USING, EXPORT])


LARGER = """
import keras, tensorflow as tf, numpy as np
from keras import layers as L
keras.utils.set_random_seed(2)
ids, y = np.random.randint(0, 9, (8, 5)), np.random.randint(0, 2, (8, 1))
given = keras.Input((5,), dtype="int32")
h = L.Bidirectional(L.LSTM(2, return_sequences=True))(L.Embedding(9, 4, mask_zero=True)(given))
h = L.GlobalAveragePooling1D()(L.MultiHeadAttention(1, 2)(h, h))
rnn = keras.Model(given, {"a": L.Dense(1, "sigmoid", name="a")(h), "b": L.Lambda(lambda t: t[:, :1], name="b")(h)})
rnn.compile("rmsprop", {"a": "bce", "b": "mse"}, metrics={"a": ["accuracy", keras.metrics.AUC()]}, steps_per_execution=2)
ds = tf.data.Dataset.from_tensor_slices((ids, {"a": y, "b": y})).batch(2)
C = keras.callbacks
cbs = [C.ModelCheckpoint("m.weights.h5", save_weights_only=True), C.CSVLogger("l.csv"), C.ReduceLROnPlateau("loss")]
keras.mixed_precision.set_global_policy("mixed_float16")
class Own(keras.Model):
    def __init__(self):
        super().__init__()
        self.c, self.n, self.k = L.Conv2D(1, 2), L.RandomFlip(), 1.0
    def call(self, x): return self.c(self.n(x)) * self.k
own = Own(); own.compile("sgd", "mse", jit_compile=True); im = np.random.rand(4, 2, 2, 1)
v = tf.Variable(1.0)
@tf.function(input_signature=[tf.RaggedTensorSpec([None, None], tf.int32)])
def rag(r): return r + 1, None
@tf.function
def add(var, d): var.assign_add(d); return var
@tf.function
def total(d):
    s = 0
    for a, _ in d: s += tf.cast(tf.reduce_sum(a), tf.int32)
    return s
ck = tf.train.Checkpoint(v=v, m=rnn); mg = tf.train.CheckpointManager(ck, "ck", 2)
"""
TRAINING = """
print(rnn.fit(ds, verbose=0, callbacks=cbs, shuffle=False).history)
print(own.fit(im, im[:, :1, :1], verbose=0).history, L.Dense(1).dtype_policy); own.k += 1
print(rag(tf.ragged.constant([[1], []])), add(v, 1.0), total(ds), mg.save()); ck.restore(mg.latest_checkpoint);
"""


def test_recurrent_and_derived_models_train_on_with_their_callbacks_and_checkpoints() -> None:
    check_beside_plain([LARGER, TRAINING, MOVE, TRAINING, CRASH, TRAINING, "rnn.summary()"])


HIDDEN = """
import tensorflow as tf
numbers, v = tf.data.Dataset.range(9), tf.Variable(1.0)
shuffled, noisy = numbers.cache().shuffle(9), numbers.cache().map(lambda it: tf.random.normal(()))
seeded, once, cached = numbers.shuffle(9, seed=1), numbers.shuffle(9, reshuffle_each_iteration=False), noisy.cache()
reading, iterator = numbers.map(lambda it: v + 1), iter(numbers)
generated = tf.data.Dataset.from_generator(lambda: [1], output_signature=tf.TensorSpec(()))
draws = tf.function(lambda: tf.random.normal((), seed=1))
calls = tf.function(lambda: tf.py_function(lambda: 7, [], tf.int32), autograph=False)
steep = tf.function(tf.custom_gradient(lambda x: (x * 1, lambda up: up * 5)))
draws(), calls(), steep(v + 0);
"""


def test_state_that_tensorflow_hides_is_pinned_with_a_notice() -> None:
    with moving(NBOS_CHECK="on") as session:
        session.run(HIDDEN)
        assert session.pinned() == ["cached", "calls", "draws", "generated", "iterator", "once", "reading", "seeded"]
        assert len(session.notices) == 8
        session.crash()
        assert session.run("sum(map(int, shuffled)), len(list(noisy)), int(calls())") == "(36, 9, 7)"
        assert session.run("with tf.GradientTape() as tape: y = steep(v + 0)\nfloat(tape.gradient(y, v))") == "5.0"
        assert sum("is traced again" in it for it in session.notices) == 2


def test_a_sequence_in_compiled_code_goes_on_at_home_or_the_user_is_told() -> None:
    with moving() as session:
        session.run("import tensorflow as tf; tf.random.set_seed(1)", "draw = tf.function(lambda: tf.random.normal([], seed=2))")
        first = session.run("float(draw())"), session.run(eager := "float(tf.random.normal([], seed=5))")
        session.notices.clear()
        session.move()
        session.run("tf.random.normal([]), tf.random.normal([], seed=6);")
        session.move()
        assert session.run("float(draw())") != first[0] and session.run(eager) != first[1] and session.notices == []
        session.move()
        session.run(eager, eager)
        assert len(session.notices) == 1 and "seed=5" in session.notices[0]
        session.run("tf.random.set_seed(1)")
        session.move()
        assert (session.run("float(draw())"), session.run(eager)) == first and len(session.notices) == 1


def test_a_tape_keeps_its_model_while_the_session_is_away() -> None:
    with moving() as session:
        session.run("import tensorflow as tf", "model = tf.keras.Sequential([tf.keras.layers.Dense(1)])")
        session.run("with tf.GradientTape() as tape: out = model(tf.constant([[3.0]]))")
        session.move()
        assert session.touches("model.build()") == ["tape"]
        session.move()
        assert session.run("[it.numpy().item() for it in tape.gradient(out, model.variables)]") == "[3.0, 1.0]"


def test_a_concrete_function_does_not_go_on_with_an_outdated_variable():
    making = "import tensorflow as tf; x = tf.Variable(1.0); held = tf.function(lambda: x * 2).get_concrete_function()"
    check_left_behind(making, "float(x.assign(5))", "held()")
