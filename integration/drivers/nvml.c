/*
 * A stand-in for libnvidia-ml.so.1: the part of NVML that tells which GPUs there are, what is on them and what is wrong with them, with
 * the structures, return codes and rules of nvml.h (docs.nvidia.com/deploy/nvml-api).
 */
#include "machine.h"

#include <sys/stat.h>
#include <time.h>

typedef int nvmlReturn_t;
typedef const char *nvmlDevice_t;
typedef struct { unsigned int version; unsigned long long total, reserved, free, used; } nvmlMemory_v2_t;
typedef struct { unsigned long long total, free, used; } nvmlMemory_t;
typedef struct { unsigned int gpu, memory; } nvmlUtilization_t;
typedef struct { unsigned int pid; unsigned long long usedGpuMemory; unsigned int gpuInstanceId, computeInstanceId; } nvmlProcessInfo_t;
typedef struct {
    unsigned int multiprocessorCount, sharedCopyEngineCount, sharedDecoderCount, sharedEncoderCount, sharedJpegCount, sharedOfaCount;
    unsigned int gpuInstanceSliceCount, computeInstanceSliceCount;
    unsigned long long memorySizeMB;
} nvmlDeviceAttributes_t;
typedef struct { nvmlDevice_t device; unsigned long long eventType, eventData; unsigned int gpuInstanceId, computeInstanceId; } nvmlEventData_t;

enum {
    SUCCESS = 0,
    UNINITIALIZED = 1,
    INVALID_ARGUMENT = 2,
    NOT_SUPPORTED = 3,
    NO_PERMISSION = 4,
    NOT_FOUND = 6,
    INSUFFICIENT_SIZE = 7,
    TIMEOUT = 10,
    GPU_IS_LOST = 15,
    ARGUMENT_VERSION_MISMATCH = 25,
    UNKNOWN = 999
};
enum { XID_EVENTS = 8 };
static const unsigned int NO_INSTANCE = 0xFFFFFFFF;
/* What the driver itself takes of a GPU. */
static const long long DRIVERS_SHARE = 4LL << 20;

/* A device is known by the address of one of these. */
static const char devices[MAX_DEVICES];
static int starts;

typedef struct {
    /* How many Xids of each GPU were told or came before; -1 for one that is not waited for. */
    long long told[MAX_GPUS];
} *nvmlEventSet_t;

/* What every question about a device may end with before it is answered. */
#define ASK(device)                                     \
    do {                                                \
        int code = check(device, __func__);             \
        if (code) return code;                          \
    } while (0)

static int check(int device, const char *function) {
    if (!starts) return UNINITIALIZED;
    int code = fault(-1, function);
    if (code || device < 0) return code;
    if (!exists(device)) return INVALID_ARGUMENT;
    return is_lost(device) ? GPU_IS_LOST : fault(device, function);
}

static int index_of(nvmlDevice_t device) {
    return device >= devices && device < devices + MAX_DEVICES ? (int)(device - devices) : MAX_DEVICES;
}

static nvmlReturn_t tell(const char *path, char *text, unsigned int length) {
    char found[MAX_TEXT];
    if (!read_text(path, found)) return UNKNOWN;
    if (strlen(found) >= length) return INSUFFICIENT_SIZE;
    strcpy(text, found);
    return SUCCESS;
}

nvmlReturn_t nvmlInit_v2(void) {
    int code = fault(-1, __func__);
    if (!code) starts++;
    return code;
}

/* The name that torch calls. */
nvmlReturn_t nvmlInit(void) {
    return nvmlInit_v2();
}

/* Torch looks these up when it starts CUDA, and calls them only for links between GPUs and for the text of an error. */
nvmlReturn_t nvmlDeviceGetHandleByPciBusId_v2(void) { return NOT_SUPPORTED; }
nvmlReturn_t nvmlDeviceGetNvLinkRemoteDeviceType(void) { return NOT_SUPPORTED; }
nvmlReturn_t nvmlDeviceGetNvLinkRemotePciInfo_v2(void) { return NOT_SUPPORTED; }
nvmlReturn_t nvmlDeviceGetComputeRunningProcesses(void) { return NOT_SUPPORTED; }
nvmlReturn_t nvmlDeviceGetGpuFabricInfoV(void) { return NOT_SUPPORTED; }

nvmlReturn_t nvmlSystemGetCudaDriverVersion_v2(int *version) {
    if (!version) return INVALID_ARGUMENT;
    *version = (int)read_number(AT("cuda_version"), 0);
    return SUCCESS;
}

/* pynvml starts with this one. Its flags only say whether a machine without GPUs is an error. */
nvmlReturn_t nvmlInitWithFlags(unsigned int flags) {
    (void)flags;
    return nvmlInit_v2();
}

nvmlReturn_t nvmlShutdown(void) {
    ASK(-1);
    starts--;
    return SUCCESS;
}

nvmlReturn_t nvmlSystemGetDriverVersion(char *version, unsigned int length) {
    ASK(-1);
    return tell(AT("driver_version"), version, length);
}

nvmlReturn_t nvmlDeviceGetCount_v2(unsigned int *count) {
    ASK(-1);
    if (!count) return INVALID_ARGUMENT;
    *count = (unsigned int)count_gpus();
    return SUCCESS;
}

nvmlReturn_t nvmlDeviceGetHandleByIndex_v2(unsigned int index, nvmlDevice_t *device) {
    if (!device || index >= MAX_GPUS) return INVALID_ARGUMENT;
    ASK((int)index);
    *device = &devices[index];
    return SUCCESS;
}

/* Fails as soon as any GPU is lost, whichever is looked for. */
nvmlReturn_t nvmlDeviceGetHandleByUUID(const char *uuid, nvmlDevice_t *device) {
    ASK(-1);
    if (!uuid || !device) return INVALID_ARGUMENT;
    int count = count_gpus();
    for (int gpu = 0; gpu < count; gpu++)
        if (is_lost(gpu)) return GPU_IS_LOST;
    for (int found = 0; found < MAX_DEVICES; found++) {
        char own[MAX_TEXT];
        if (!exists(found) || !read_text(AT("gpus/%s/uuid", NAME(found)), own) || strcmp(own, uuid)) continue;
        ASK(found);
        *device = &devices[found];
        return SUCCESS;
    }
    return NOT_FOUND;
}

nvmlReturn_t nvmlDeviceGetUUID(nvmlDevice_t device, char *uuid, unsigned int length) {
    int asked = index_of(device);
    ASK(asked);
    return tell(AT("gpus/%s/uuid", NAME(asked)), uuid, length);
}

nvmlReturn_t nvmlDeviceGetName(nvmlDevice_t device, char *name, unsigned int length) {
    int asked = index_of(device);
    ASK(asked);
    return tell(AT("gpus/%s/name", NAME(asked)), name, length);
}

/* What is on a divided GPU as a whole is for those who may monitor all its slices: root, by default. */
nvmlReturn_t nvmlDeviceGetMemoryInfo_v2(nvmlDevice_t device, nvmlMemory_v2_t *memory) {
    int asked = index_of(device);
    ASK(asked);
    if (is_divided(asked)) return NO_PERMISSION;
    if (!memory) return INVALID_ARGUMENT;
    if (memory->version != (sizeof *memory | 2U << 24)) return ARGUMENT_VERSION_MISMATCH;
    memory->total = (unsigned long long)read_number(AT("gpus/%s/memory", NAME(asked)), 0);
    memory->used = (unsigned long long)(DRIVERS_SHARE + used_on(asked));
    memory->reserved = 0;
    memory->free = memory->total - memory->used;
    return SUCCESS;
}

nvmlReturn_t nvmlDeviceGetMemoryInfo(nvmlDevice_t device, nvmlMemory_t *memory) {
    nvmlMemory_v2_t all = {.version = sizeof all | 2U << 24};
    if (!memory) return INVALID_ARGUMENT;
    int code = nvmlDeviceGetMemoryInfo_v2(device, &all);
    if (!code) *memory = (nvmlMemory_t){.total = all.total, .free = all.free, .used = all.used};
    return code;
}

/* A GPU is fully used when it has worked in the last second, NVML's longest sample period. Neither a divided GPU is measured nor its slices. */
nvmlReturn_t nvmlDeviceGetUtilizationRates(nvmlDevice_t device, nvmlUtilization_t *utilization) {
    int asked = index_of(device);
    ASK(asked);
    if (is_divided(asked) || is_slice(asked)) return NOT_SUPPORTED;
    if (!utilization) return INVALID_ARGUMENT;
    struct stat work;
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    int is_used = stat(AT("gpus/%s/work", NAME(asked)), &work) == 0
        && (now.tv_sec - work.st_mtim.tv_sec) * 1000000000LL + now.tv_nsec - work.st_mtim.tv_nsec < 1000000000LL;
    *utilization = (nvmlUtilization_t){.gpu = is_used ? 100 : 0};
    return SUCCESS;
}

nvmlReturn_t nvmlDeviceGetComputeMode(nvmlDevice_t device, int *mode) {
    int asked = index_of(device);
    ASK(asked);
    if (!mode) return INVALID_ARGUMENT;
    *mode = compute_mode(asked);
    return SUCCESS;
}

nvmlReturn_t nvmlDeviceGetMigMode(nvmlDevice_t device, unsigned int *current, unsigned int *pending) {
    int gpu = index_of(device);
    ASK(gpu);
    if (!current || !pending || is_slice(gpu)) return INVALID_ARGUMENT;
    *current = *pending = (unsigned int)is_divided(gpu);
    return SUCCESS;
}

/* How many there can be, not how many there are. */
nvmlReturn_t nvmlDeviceGetMaxMigDeviceCount(nvmlDevice_t device, unsigned int *count) {
    int gpu = index_of(device);
    ASK(gpu);
    if (!count) return INVALID_ARGUMENT;
    *count = is_divided(gpu) ? MAX_SLICES : 0;
    return SUCCESS;
}

nvmlReturn_t nvmlDeviceGetMigDeviceHandleByIndex(nvmlDevice_t device, unsigned int index, nvmlDevice_t *slice) {
    int gpu = index_of(device);
    ASK(gpu);
    if (!slice || is_slice(gpu) || index >= MAX_SLICES) return INVALID_ARGUMENT;
    if (!is_divided(gpu)) return NOT_SUPPORTED;
    int found = slice_of(gpu, (int)index);
    if (!exists(found)) return NOT_FOUND;
    ASK(found);
    *slice = &devices[found];
    return SUCCESS;
}

/* For slices only. Their names tell how many parts of the GPU they have: `1c.3g.40gb` has one of the three of its GPU instance. */
nvmlReturn_t nvmlDeviceGetAttributes_v2(nvmlDevice_t device, nvmlDeviceAttributes_t *attributes) {
    char name[MAX_TEXT];
    int slice = index_of(device);
    ASK(slice);
    if (!attributes) return INVALID_ARGUMENT;
    if (!is_slice(slice)) return NOT_SUPPORTED;
    *attributes = (nvmlDeviceAttributes_t){.memorySizeMB = (unsigned long long)read_number(AT("gpus/%s/memory", NAME(slice)), 0) >> 20};
    const char *profile = read_text(AT("gpus/%s/name", NAME(slice)), name) ? strstr(name, "MIG ") : NULL;
    unsigned int *parts = &attributes->gpuInstanceSliceCount, *own = &attributes->computeInstanceSliceCount;
    if (profile && sscanf(profile, "MIG %uc.%ug", own, parts) == 2) return SUCCESS;
    if (!profile || sscanf(profile, "MIG %ug", parts) != 1) return UNKNOWN;
    *own = *parts;
    return SUCCESS;
}

struct list {
    int device;
    unsigned int room, count;
    nvmlProcessInfo_t *infos;
};

static void add_process(int pid, const char *name, void *with) {
    struct list *list = with;
    long long bytes = read_number(AT("processes/%s/%s", name, NAME(list->device)), -1);
    if (bytes < 0 || read_number(AT("processes/%s/state", name), RUNNING) == CHECKPOINTED) return;
    nvmlProcessInfo_t info = {(unsigned int)pid, (unsigned long long)bytes, NO_INSTANCE, NO_INSTANCE};
    if (is_slice(list->device)) info.gpuInstanceId = (unsigned int)(list->device / MAX_GPUS), info.computeInstanceId = 0;
    if (list->count < list->room) list->infos[list->count] = info;
    list->count++;
}

/* Processes with a context on the device. With room for fewer it tells how many there are. */
nvmlReturn_t nvmlDeviceGetComputeRunningProcesses_v3(nvmlDevice_t device, unsigned int *count, nvmlProcessInfo_t *infos) {
    int asked = index_of(device);
    ASK(asked);
    if (!count || (*count && !infos)) return INVALID_ARGUMENT;
    if (is_divided(asked)) return NO_PERMISSION;
    struct list list = {asked, *count, 0, infos};
    each_process(add_process, &list);
    *count = list.count;
    return list.count > list.room ? INSUFFICIENT_SIZE : SUCCESS;
}

/* Slices have no events, their GPU has them. */
nvmlReturn_t nvmlDeviceGetSupportedEventTypes(nvmlDevice_t device, unsigned long long *types) {
    int asked = index_of(device);
    ASK(asked);
    if (!types) return INVALID_ARGUMENT;
    if (is_slice(asked)) return NOT_SUPPORTED;
    *types = XID_EVENTS;
    return SUCCESS;
}

nvmlReturn_t nvmlEventSetCreate(nvmlEventSet_t *set) {
    ASK(-1);
    if (!set || !(*set = malloc(sizeof **set))) return UNKNOWN;
    for (int gpu = 0; gpu < MAX_GPUS; gpu++) (*set)->told[gpu] = -1;
    return SUCCESS;
}

nvmlReturn_t nvmlEventSetFree(nvmlEventSet_t set) {
    free(set);
    return SUCCESS;
}

/* The number of Xids that a GPU has reported, and the last one. */
static long long count_xids(int gpu, unsigned long long *last) {
    FILE *file = fopen(AT("gpus/%d/xids", gpu), "r");
    long long count = 0;
    if (!file) return 0;
    while (fscanf(file, "%llu", last) == 1) count++;
    fclose(file);
    return count;
}

nvmlReturn_t nvmlDeviceRegisterEvents(nvmlDevice_t device, unsigned long long types, nvmlEventSet_t set) {
    unsigned long long last;
    int gpu = index_of(device);
    ASK(gpu);
    if (!set) return INVALID_ARGUMENT;
    if (types & ~(unsigned long long)XID_EVENTS || is_slice(gpu)) return NOT_SUPPORTED;
    set->told[gpu] = count_xids(gpu, &last);
    return SUCCESS;
}

nvmlReturn_t nvmlEventSetWait_v2(nvmlEventSet_t set, nvmlEventData_t *data, unsigned int within_ms) {
    ASK(-1);
    if (!set || !data) return INVALID_ARGUMENT;
    for (long long left_us = within_ms * 1000LL;; left_us -= PAUSE_US) {
        for (int gpu = 0; gpu < MAX_GPUS; gpu++) {
            unsigned long long xid = 0;
            if (set->told[gpu] < 0) continue;
            long long count = count_xids(gpu, &xid);
            if (count > set->told[gpu]) {
                set->told[gpu] = count;
                *data = (nvmlEventData_t){&devices[gpu], XID_EVENTS, xid, NO_INSTANCE, NO_INSTANCE};
                return SUCCESS;
            }
            if (is_lost(gpu)) return GPU_IS_LOST;
        }
        if (left_us <= 0) return TIMEOUT;
        usleep(PAUSE_US);
    }
}
