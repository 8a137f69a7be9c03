import tensorflow as tf
tf.random.set_seed(7)
print(tf.random.uniform([2]))
weight = tf.Variable(3.0)
@tf.function
def step(batch):
    with tf.GradientTape() as tape:
        loss = tf.reduce_mean((weight * batch - 1) ** 2)
    weight.assign_sub(0.05 * tape.gradient(loss, weight))
    return loss
batches = tf.data.Dataset.range(4).map(lambda it: tf.cast(it, tf.float32)).batch(2)
print([float(step(it)) for it in batches], weight)
tf.config.run_functions_eagerly(True)
print(tf.config.functions_run_eagerly())
