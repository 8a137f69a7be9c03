/* Not NVIDIA's: what `kernels.cpp` asks of the stand-in for the runtime. */
#include <cuda_runtime_api.h>

#ifdef __cplusplus
extern "C" {
#endif

/* A kernel begins on a device. */
cudaError_t standInLaunch(int device);

/* The host memory behind an address on a device; any other address as it is. */
void *standInContent(const void *address);

/* A kernel's assert has failed: every later call that uses a device says so. */
void standInAssert(void);

#ifdef __cplusplus
}
#endif
