import keras
import numpy as np
keras.utils.set_random_seed(2)
keras.config.set_epsilon(1e-5)
print(keras.config.epsilon())
@keras.saving.register_keras_serializable("survey")
def halved(values):
    return values / 2
rows = np.linspace(0, 1, 24).reshape(8, 3)
hidden = keras.layers.Dense(4, halved)
model = keras.Sequential([keras.Input((3,)), hidden, keras.layers.Dense(1)])
model.compile("adam", "mse")
print(model.fit(rows, rows.sum(1), shuffle=False, verbose=0).history)
model.save("model.keras")
print(keras.saving.load_model("model.keras")(rows[:1]), [it.name for it in model.layers], int(model.optimizer.iterations))
