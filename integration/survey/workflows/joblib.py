import joblib
calls = []
def cube(number):
    calls.append(number)
    return number**3
memory = joblib.Memory("cache", verbose=0)
cached = memory.cache(cube)
print(cached(3), calls)
settings = joblib.parallel_config(backend="threading", n_jobs=3)
print(joblib.effective_n_jobs(None))
cubes = joblib.Parallel()(joblib.delayed(cube)(it) for it in range(4))
settings.unregister()
print(joblib.effective_n_jobs(None), sorted(calls))
joblib.dump(cubes, "cubes.z")
print(joblib.load("cubes.z"))
