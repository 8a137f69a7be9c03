/* Not NVIDIA's: what `kernels.cpp` asks of the stand-in for the runtime. */
#include <cuda_runtime_api.h>

#ifdef __cplusplus
extern "C" {
#endif

/* A kernel begins on a device, after the earlier copies of its stream. */
cudaError_t standInLaunch(int device, cudaStream_t stream);

/* A device uses these bytes. Unless they are allocated, this and every later call that uses a device fail with error 700. */
cudaError_t standInAccess(const void *address, size_t bytes);

/* The host memory behind an address on a device; any other address as it is. */
void *standInContent(const void *address);

/* A kernel's assert has failed: every later call that uses a device says so. */
void standInAssert(void);

#ifdef __cplusplus
}
#endif
