/*
 * A stand-in for the part of CUDA's runtime that torch calls, over the stand-in for the driver, with the rules of
 * docs.nvidia.com/cuda/cuda-runtime-api. It is preloaded, so its functions hide those of libcudart.
 */
#include "machine.h"
#include "runtime.h"

#include <cuda.h>
#include <fcntl.h>
#include <pthread.h>
#include <sys/mman.h>
#include <time.h>

/* Work on a device is written down this often at most. */
static const long long RECORD_EVERY_NS = 1000000;

/*
 * Memory that was given out. The address of a device's memory cannot be read or written, as on a real machine: its content lies
 * right behind it.
 */
struct block {
    struct block *next;
    char *start;
    size_t bytes;
    /* -1 for page-locked memory of the host. */
    int device;
    CUdeviceptr accounted;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct block *blocks;
static void *driver;
/* The process that made the first call, and its result: neither changes again. */
static int owner, device_count;
static cudaError_t started, sticky;
static CUcontext contexts[MAX_DEVICES];
static long long recorded[MAX_DEVICES];
static _Thread_local int current;
static _Thread_local cudaError_t last;

#define TEXT(name) #name
/* The driver's error numbers are the runtime's too. */
#define DRIVER(name, ...) ((cudaError_t)((__typeof__(&name))dlsym(driver, TEXT(name)))(__VA_ARGS__))

#define TRY(call)                        \
    do {                                 \
        cudaError_t code = (call);       \
        if (code) return last = code;    \
    } while (0)

CUresult standInWork(CUdevice device);
CUresult standInGarbles(CUdevice device);

static long long now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000000LL + now.tv_nsec;
}

static void load_driver(void) {
    if (!(driver = dlopen("libcuda.so.1", RTLD_NOW))) abort();
}

static void start_once(void) {
    load_driver();
    owner = getpid();
    if (!(started = DRIVER(cuInit, 0))) started = DRIVER(cuDeviceGetCount, &device_count);
}

/* Torch gets the stand-ins for its kernels before it can launch one. */
static void replace_kernels(void) {
    static _Atomic int is_done;
    if (is_done || !dlopen("libtorch_cuda.so", RTLD_LAZY | RTLD_NOLOAD)) return;
    is_done = 1;
    if (dlopen(AT("libkernels.so"), RTLD_NOW)) return;
    fprintf(stderr, "%s\n", dlerror());
    abort();
}

static cudaError_t start(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, start_once);
    if (started) return started;
    if (owner != getpid()) return cudaErrorInitializationError;
    replace_kernels();
    return cudaSuccess;
}

static cudaError_t check(int device) {
    TRY(start());
    return device < 0 || device >= device_count ? cudaErrorInvalidDevice : cudaSuccess;
}

/* The first use of a device makes its context. */
static cudaError_t use(int device) {
    TRY(check(device));
    TRY(sticky);
    if (!contexts[device]) TRY(DRIVER(cuDevicePrimaryCtxRetain, &contexts[device], device));
    return DRIVER(cuCtxSetCurrent, contexts[device]);
}

static cudaError_t record_work(int device) {
    if (now_ns() - recorded[device] < RECORD_EVERY_NS) return cudaSuccess;
    TRY(DRIVER(standInWork, device));
    recorded[device] = now_ns();
    return cudaSuccess;
}

#include "streams.h"

cudaError_t standInLaunch(int device, cudaStream_t stream) {
    TRY(use(device));
    reach(end_of(stream, device), STREAM);
    return record_work(device);
}

void standInAssert(void) {
    sticky = cudaErrorAssert;
}

/* Errors. */

cudaError_t cudaPeekAtLastError(void) {
    return sticky ? sticky : last;
}

cudaError_t cudaGetLastError(void) {
    cudaError_t error = cudaPeekAtLastError();
    last = cudaSuccess;
    return error;
}

/* Devices. */

cudaError_t cudaDriverGetVersion(int *version) {
    *version = (int)read_number(AT("cuda_version"), 0);
    return cudaSuccess;
}

static CUresult not_supported(void) {
    return CUDA_ERROR_NOT_SUPPORTED;
}

cudaError_t cudaGetDriverEntryPointByVersion(
    const char *name, void **function, unsigned int version, unsigned long long flags, enum cudaDriverEntryPointQueryResult *status) {
    (void)version, (void)flags;
    load_driver();
    if (!(*function = dlsym(driver, name))) *function = (void *)not_supported;
    if (status) *status = cudaDriverEntryPointSuccess;
    return cudaSuccess;
}

#if CUDART_VERSION < 13000
cudaError_t cudaGetDriverEntryPoint(const char *name, void **function, unsigned long long flags, enum cudaDriverEntryPointQueryResult *status) {
    return cudaGetDriverEntryPointByVersion(name, function, CUDART_VERSION, flags, status);
}
#endif

cudaError_t cudaGetDeviceCount(int *count) {
    *count = 0;
    TRY(start());
    *count = device_count;
    return cudaSuccess;
}

cudaError_t cudaGetDevice(int *device) {
    TRY(start());
    *device = current;
    return cudaSuccess;
}

cudaError_t cudaSetDevice(int device) {
    TRY(check(device));
    if (!sticky) TRY(use(device));
    current = device;
    return cudaSuccess;
}

/* The figures are those of an H100, whatever the name is. */
cudaError_t cudaGetDeviceProperties(struct cudaDeviceProp *properties, int device) {
    TRY(check(device));
    *properties = (struct cudaDeviceProp){
        .major = 9, .multiProcessorCount = 132, .warpSize = 32, .maxThreadsPerBlock = 1024, .maxThreadsPerMultiProcessor = 2048,
        .maxThreadsDim = {1024, 1024, 64}, .maxGridSize = {INT_MAX, 65535, 65535}, .sharedMemPerBlock = 48 << 10, .unifiedAddressing = 1};
    TRY(DRIVER(cuDeviceGetName, properties->name, sizeof properties->name, device));
    TRY(DRIVER(cuDeviceTotalMem_v2, &properties->totalGlobalMem, device));
    TRY(((cudaError_t(*)(CUuuid *, CUdevice))dlsym(driver, "cuDeviceGetUuid"))(&properties->uuid, device));
    return cudaSuccess;
}

/* torch asks for the clocks in this way, in kHz. */
cudaError_t cudaDeviceGetAttribute(int *value, enum cudaDeviceAttr attribute, int device) {
    TRY(check(device));
    if (attribute != cudaDevAttrClockRate && attribute != cudaDevAttrMemoryClockRate) return last = cudaErrorInvalidValue;
    *value = attribute == cudaDevAttrClockRate ? 1980000 : 2619000;
    return cudaSuccess;
}

cudaError_t cudaDeviceCanAccessPeer(int *can, int device, int peer) {
    TRY(check(device));
    TRY(check(peer));
    *can = 0;
    return cudaSuccess;
}

cudaError_t cudaDeviceSynchronize(void) {
    TRY(use(current));
    TRY(DRIVER(cuCtxSynchronize));
    finish_streams(current);
    return cudaSuccess;
}

/* Memory. */

static cudaError_t add_block(void **address, size_t bytes, int device, CUdeviceptr accounted) {
    size_t page = (size_t)getpagesize();
    bytes = (bytes + page - 1) / page * page;
    struct block *block = malloc(sizeof *block);
    char *start = mmap(NULL, 2 * bytes, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (!block || start == MAP_FAILED || mprotect(device < 0 ? start : start + bytes, bytes, PROT_READ | PROT_WRITE)) abort();
    pthread_mutex_lock(&lock);
    *block = (struct block){blocks, start, bytes, device, accounted};
    blocks = block;
    pthread_mutex_unlock(&lock);
    *address = start;
    return cudaSuccess;
}

/* A copy of the block in which an address lies; one without a start for other memory of the host. */
static struct block block_of(const void *address) {
    struct block found = {.device = -1};
    pthread_mutex_lock(&lock);
    for (struct block *block = blocks; block && !found.start; block = block->next)
        if ((uintptr_t)address - (uintptr_t)block->start < block->bytes) found = *block;
    pthread_mutex_unlock(&lock);
    return found;
}

void *standInContent(const void *address) {
    struct block block = block_of(address);
    return (char *)address + (block.device < 0 ? 0 : block.bytes);
}

cudaError_t standInAccess(const void *address, size_t bytes) {
    struct block block = block_of(address);
    if (!sticky && (!block.start || bytes > block.bytes - (size_t)((const char *)address - block.start))) sticky = cudaErrorIllegalAddress;
    return sticky;
}

cudaError_t cudaMalloc(void **address, size_t bytes) {
    CUdeviceptr accounted;
    TRY(use(current));
    *address = NULL;
    if (!bytes) return cudaSuccess;
    TRY(DRIVER(cuMemAlloc_v2, &accounted, bytes));
    return add_block(address, bytes, current, accounted);
}

cudaError_t cudaHostAlloc(void **address, size_t bytes, unsigned int flags) {
    (void)flags;
    TRY(use(current));
    *address = NULL;
    return bytes ? add_block(address, bytes, -1, 0) : cudaSuccess;
}

cudaError_t cudaFree(void *address) {
    TRY(use(current));
    if (!address) return cudaSuccess;
    finish_streams(block_of(address).device);
    pthread_mutex_lock(&lock);
    struct block **link = &blocks;
    while (*link && (*link)->start != address) link = &(*link)->next;
    struct block *block = *link;
    if (block) *link = block->next;
    pthread_mutex_unlock(&lock);
    if (!block) return last = cudaErrorInvalidValue;
    struct block freed = *block;
    free(block);
    /* The addresses are never given out again, so that each later use is a fault. */
    if (mmap(freed.start, 2 * freed.bytes, PROT_NONE, MAP_FIXED | MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0) == MAP_FAILED) abort();
    TRY(DRIVER(cuMemFree_v2, freed.accounted));
    return cudaSuccess;
}

cudaError_t cudaFreeHost(void *address) {
    return cudaFree(address);
}

cudaError_t cudaMemGetInfo(size_t *free_bytes, size_t *total) {
    TRY(use(current));
    TRY(DRIVER(cuMemGetInfo_v2, free_bytes, total));
    return cudaSuccess;
}

cudaError_t cudaPointerGetAttributes(struct cudaPointerAttributes *attributes, const void *address) {
    TRY(start());
    struct block block = block_of(address);
    enum cudaMemoryType type = !block.start ? cudaMemoryTypeUnregistered : block.device < 0 ? cudaMemoryTypeHost : cudaMemoryTypeDevice;
    *attributes = (struct cudaPointerAttributes){.type = type, .device = block.device < 0 ? current : block.device};
    return cudaSuccess;
}

cudaError_t cudaMemcpyAsync(void *target, const void *source, size_t bytes, enum cudaMemcpyKind kind, cudaStream_t stream) {
    TRY(use(current));
    if (!bytes) return cudaSuccess;
    struct block to = block_of(target), from = block_of(source);
    if (to.start || kind == cudaMemcpyHostToDevice || kind == cudaMemcpyDeviceToDevice) TRY(standInAccess(target, bytes));
    if (from.start || kind == cudaMemcpyDeviceToHost || kind == cudaMemcpyDeviceToDevice) TRY(standInAccess(source, bytes));
    if (to.device >= 0) TRY(record_work(to.device));
    if (from.device >= 0) TRY(record_work(from.device));
    struct entry copy = {
        .place = end_of(stream, current), .direction = to.device < 0 ? TO_HOST : TO_DEVICE, .target = standInContent(target),
        .source = standInContent(source), .bytes = bytes};
    int crosses = (to.device < 0) != (from.device < 0);
    if (crosses && to.start && from.start) {
        enqueue(copy);
        return cudaSuccess;
    }
    /* Pageable memory has been read or written when the call returns. */
    reach(copy.place, to.device < 0 ? HOST : STREAM);
    if (crosses) cross_bus(&copy, copy.target);
    else memmove(copy.target, copy.source, bytes);
    return cudaSuccess;
}

cudaError_t cudaMemcpy(void *target, const void *source, size_t bytes, enum cudaMemcpyKind kind) {
    TRY(cudaMemcpyAsync(target, source, bytes, kind, NULL));
    return cudaStreamSynchronize(NULL);
}

cudaError_t cudaMemsetAsync(void *target, int value, size_t bytes, cudaStream_t stream) {
    if (!bytes) return cudaSuccess;
    TRY(standInAccess(target, bytes));
    TRY(standInLaunch(block_of(target).device, stream));
    memset(standInContent(target), value, bytes);
    return cudaSuccess;
}

/* Streams and events. */

#pragma GCC diagnostic ignored "-Wunused-parameter"

struct CUevent_st {
    struct mark mark;
    long long recorded_ns;
};

cudaError_t cudaStreamSynchronize(cudaStream_t stream) {
    TRY(use(current));
    reach(end_of(stream, current), HOST);
    return cudaSuccess;
}

cudaError_t cudaStreamQuery(cudaStream_t stream) {
    TRY(use(current));
    return query(end_of(stream, current));
}

cudaError_t cudaStreamWaitEvent(cudaStream_t stream, cudaEvent_t event, unsigned int flags) {
    TRY(use(current));
    if (queued) enqueue((struct entry){.place = end_of(stream, current), .awaited = event->mark});
    return cudaSuccess;
}

cudaError_t cudaEventQuery(cudaEvent_t event) {
    TRY(use(current));
    return query(event->mark);
}

cudaError_t cudaEventSynchronize(cudaEvent_t event) {
    TRY(use(current));
    reach(event->mark, HOST);
    return cudaSuccess;
}

cudaError_t cudaDeviceGetStreamPriorityRange(int *least, int *greatest) {
    *least = 0, *greatest = -5;
    return cudaSuccess;
}

cudaError_t cudaStreamCreateWithPriority(cudaStream_t *stream, unsigned int flags, int priority) {
    TRY(use(current));
    int *made = malloc(2 * sizeof *made);
    if (!made) return cudaErrorMemoryAllocation;
    made[0] = current, made[1] = priority;
    *stream = (cudaStream_t)made;
    return cudaSuccess;
}

cudaError_t cudaStreamGetPriority(cudaStream_t stream, int *priority) {
    TRY(use(current));
    *priority = end_of(stream, current).stream ? ((int *)stream)[1] : 0;
    return cudaSuccess;
}

cudaError_t cudaStreamIsCapturing(cudaStream_t stream, enum cudaStreamCaptureStatus *status) {
    *status = cudaStreamCaptureStatusNone;
    return cudaSuccess;
}

cudaError_t cudaStreamGetCaptureInfo(
    cudaStream_t stream, enum cudaStreamCaptureStatus *status, unsigned long long *id, cudaGraph_t *graph, const cudaGraphNode_t **nodes,
#if CUDART_VERSION >= 13000
    const cudaGraphEdgeData **edges,
#endif
    size_t *count) {
    return cudaStreamIsCapturing(stream, status);
}

cudaError_t cudaThreadExchangeStreamCaptureMode(enum cudaStreamCaptureMode *mode) {
    return cudaSuccess;
}

cudaError_t cudaEventCreateWithFlags(cudaEvent_t *event, unsigned int flags) {
    TRY(use(current));
    return (*event = calloc(1, sizeof **event)) ? cudaSuccess : cudaErrorMemoryAllocation;
}

cudaError_t cudaEventRecord(cudaEvent_t event, cudaStream_t stream) {
    TRY(use(current));
    *event = (struct CUevent_st){end_of(stream, current), now_ns()};
    return cudaSuccess;
}

cudaError_t cudaEventRecordWithFlags(cudaEvent_t event, cudaStream_t stream, unsigned int flags) {
    return cudaEventRecord(event, stream);
}

cudaError_t cudaEventElapsedTime(float *ms, cudaEvent_t begin, cudaEvent_t end) {
    *ms = (float)(end->recorded_ns - begin->recorded_ns) / 1e6f;
    return cudaSuccess;
}

cudaError_t cudaEventDestroy(cudaEvent_t event) {
    free(event);
    return cudaSuccess;
}
