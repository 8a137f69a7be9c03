/*
 * A stand-in for libcuda.so.1: contexts and memory that exist as numbers only, and the functions that suspend processes, with the
 * argument layouts, states, error numbers and rules of the CUDA driver API (docs.nvidia.com/cuda/cuda-driver-api).
 */
#include "machine.h"

#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <time.h>

typedef int CUresult;
typedef int CUdevice;
typedef unsigned long long CUdeviceptr;
typedef struct { unsigned char bytes[16]; } CUuuid;
typedef struct { unsigned int timeoutMs, reserved0; uint64_t reserved1[7]; } CUcheckpointLockArgs;
typedef struct { uint64_t reserved[8]; } CUcheckpointCheckpointArgs;
typedef struct { CUuuid oldUuid, newUuid; } CUcheckpointGpuPair;
typedef struct {
    CUcheckpointGpuPair *gpuPairs;
    unsigned int gpuPairsCount;
    char reserved[52 - sizeof(CUcheckpointGpuPair *)];
    uint64_t reserved1;
} CUcheckpointRestoreArgs;
typedef struct { uint64_t reserved[8]; } CUcheckpointUnlockArgs;

_Static_assert(sizeof(CUcheckpointLockArgs) == 64, "lock");
_Static_assert(sizeof(CUcheckpointCheckpointArgs) == 64, "checkpoint");
_Static_assert(sizeof(CUcheckpointRestoreArgs) == 64, "restore");
_Static_assert(sizeof(CUcheckpointUnlockArgs) == 64, "unlock");
_Static_assert(sizeof(CUcheckpointGpuPair) == 32, "pair");

enum {
    SUCCESS = 0,
    INVALID_VALUE = 1,
    OUT_OF_MEMORY = 2,
    NOT_INITIALIZED = 3,
    DEVICE_UNAVAILABLE = 46,
    NO_DEVICE = 100,
    INVALID_DEVICE = 101,
    INVALID_CONTEXT = 201,
    OPERATING_SYSTEM = 304,
    ILLEGAL_STATE = 401,
    NOT_SUPPORTED = 801,
    UNKNOWN = 999
};

/* What a bare context takes, about as much as on a data-centre card. */
static const long long CONTEXT = 500LL << 20;

/* CUDA 12.8 (driver 570), the first that shows a process more than one slice, and slices beside whole GPUs. */
static const long long MANY_SLICES = 12080;
/* CUDA 13.0 (driver 580), the first that restores a process on other GPUs. */
static const long long MOVES = 13000;
/* The first driver that suspends processes which share memory. */
static const int SHARED_MEMORY = 610;

/* They stay on the device of their number, also when the process is restored on another GPU. */
typedef struct { int number; } *CUcontext;
struct allocation { int number; long long bytes; };

/* Devices that this process is shown, in its own order: those of CUDA_VISIBLE_DEVICES when it starts CUDA, later those it was restored on. */
static int shown[MAX_DEVICES], shown_count;
/* The process that started CUDA: a fork of it has not. */
static int owner;
static char own_name[64];
static _Thread_local CUcontext current;
static pthread_mutex_t accounts = PTHREAD_MUTEX_INITIALIZER;

#define ASK()                                           \
    do {                                                \
        int code = fault(-1, __func__);                 \
        if (code) return code;                          \
    } while (0)

/* For calls that use a device: they wait while the process is suspended. */
#define USE()                                           \
    do {                                                \
        if (owner != getpid()) return NOT_INITIALIZED;  \
        ASK();                                          \
        while (own_state() != RUNNING) {                \
            if (own_state() == FAILED) return UNKNOWN;  \
            usleep(PAUSE_US);                           \
        }                                               \
        read_shown(own_name, shown);                    \
    } while (0)

/* What a process is shown is in a file beside its state. Returns how many devices that are. */
static int read_shown(const char *name, int devices[MAX_DEVICES]) {
    FILE *file = fopen(AT("processes/%s/shown", name), "r");
    int count = 0;
    if (!file) return 0;
    while (count < MAX_DEVICES && fscanf(file, "%d", &devices[count]) == 1) count++;
    fclose(file);
    return count;
}

static int write_shown(const char *name, const int *devices, int count) {
    const char *path = AT("processes/%s/shown", name), *next = AT("processes/%s/shown~", name);
    FILE *file = fopen(next, "w");
    if (!file) return 0;
    for (int at = 0; at < count; at++) fprintf(file, "%d\n", devices[at]);
    return fclose(file) == 0 && rename(next, path) == 0;
}

static long long own_state(void) {
    return read_number(AT("processes/%s/state", own_name), RUNNING);
}

/* A divided GPU is shown as its slices. Of those that share their memory CUDA uses one. */
static void show(int device) {
    for (int slice = 0; is_divided(device) && slice < MAX_SLICES; slice++)
        if (exists(slice_of(device, slice))) show(slice_of(device, slice));
    if (is_divided(device)) return;
    for (int at = 0; at < shown_count; at++)
        if (share_memory(shown[at], device)) return;
    shown[shown_count++] = device;
}

/* By the number of a GPU, or the first letters of a uuid; -1 for none. */
static int named(const char *name) {
    for (int device = 0; device < MAX_DEVICES; device++) {
        char uuid[MAX_TEXT];
        if (!exists(device)) continue;
        if (!is_slice(device) && !strcmp(name, NAME(device))) return device;
        if (strncmp(name, is_slice(device) ? "MIG-" : "GPU-", 4)) continue;
        if (read_text(AT("gpus/%s/uuid", NAME(device)), uuid) && !strncmp(uuid, name, strlen(name))) return device;
    }
    return -1;
}

/* CUDA_VISIBLE_DEVICES: what follows a name that is no device is not shown. */
static void show_devices(void) {
    const char *visible = is_there(AT("unmasked")) ? NULL : getenv("CUDA_VISIBLE_DEVICES");
    int count = count_gpus();
    shown_count = 0;
    for (int gpu = 0; !visible && gpu < count; gpu++) show(gpu);
    char *names = visible ? strdup(visible) : NULL, *rest = names;
    for (char *name; names && (name = strsep(&rest, ","));) {
        int device = named(name);
        if (device < 0) break;
        show(device);
    }
    free(names);
    if (read_number(AT("cuda_version"), 0) >= MANY_SLICES) return;
    for (int at = 0; at < shown_count; at++) {
        if (!is_slice(shown[at])) continue;
        shown[0] = shown[at];
        shown_count = 1;
    }
}

static void *wait_for_ever(void *unused) {
    sigset_t all;
    sigfillset(&all);
    pthread_sigmask(SIG_BLOCK, &all, NULL);
    while (pause()) {}
    return unused;
}

/* Drivers 575 and 595 leave a thread of this name even if they find no device. NVIDIA does not document that. */
static CUresult find_no_device(void) {
    static pthread_t thread;
    if (!thread && !pthread_create(&thread, NULL, wait_for_ever, NULL)) pthread_setname_np(thread, "cuda00001400006");
    return NO_DEVICE;
}

CUresult cuInit(unsigned int flags) {
    ASK();
    if (flags) return INVALID_VALUE;
    if (owner == getpid()) return SUCCESS;
    show_devices();
    if (!shown_count) return find_no_device();
    snprintf(own_name, sizeof own_name, "%d-%lld", getpid(), began(getpid()));
    mkdir(AT("processes"), 0777);
    mkdir(AT("processes/%s", own_name), 0777);
    if (!write_shown(own_name, shown, shown_count)) return UNKNOWN;
    if (!write_number(AT("processes/%s/state", own_name), RUNNING)) return UNKNOWN;
    owner = getpid();
    return SUCCESS;
}

CUresult cuDriverGetVersion(int *version) {
    ASK();
    if (!version) return INVALID_VALUE;
    *version = (int)read_number(AT("cuda_version"), 0);
    return SUCCESS;
}

CUresult cuDeviceGetCount(int *count) {
    USE();
    if (!count) return INVALID_VALUE;
    *count = shown_count;
    return SUCCESS;
}

CUresult cuDeviceGet(CUdevice *device, int ordinal) {
    USE();
    if (!device) return INVALID_VALUE;
    if (ordinal < 0 || ordinal >= shown_count) return INVALID_DEVICE;
    *device = ordinal;
    return SUCCESS;
}

static CUuuid uuid_of(int device) {
    CUuuid uuid = {{0}};
    char text[MAX_TEXT];
    if (!read_text(AT("gpus/%s/uuid", NAME(device)), text)) return uuid;
    /* A slice's begins with `MIG-`. */
    const char *digit = text + strlen("GPU-");
    for (int at = 0; at < 16 && *digit; at++, digit += 2) {
        if (*digit == '-') digit++;
        unsigned int byte = 0;
        if (sscanf(digit, "%2x", &byte) != 1) break;
        uuid.bytes[at] = (unsigned char)byte;
    }
    return uuid;
}

CUresult cuDeviceGetUuid(CUuuid *uuid, CUdevice device) {
    USE();
    if (!uuid) return INVALID_VALUE;
    if (device < 0 || device >= shown_count) return INVALID_DEVICE;
    *uuid = uuid_of(shown[device]);
    return SUCCESS;
}

CUresult cuDeviceGetName(char *name, int length, CUdevice device) {
    char text[MAX_TEXT];
    USE();
    if (!name || length <= 0) return INVALID_VALUE;
    if (device < 0 || device >= shown_count) return INVALID_DEVICE;
    if (!read_text(AT("gpus/%s/name", NAME(shown[device])), text)) return UNKNOWN;
    snprintf(name, (size_t)length, "%s", text);
    return SUCCESS;
}

CUresult cuDeviceTotalMem_v2(size_t *bytes, CUdevice device) {
    USE();
    if (!bytes) return INVALID_VALUE;
    if (device < 0 || device >= shown_count) return INVALID_DEVICE;
    *bytes = (size_t)read_number(AT("gpus/%s/memory", NAME(shown[device])), 0);
    return SUCCESS;
}

/* Adds to what this process has on a device. */
static CUresult account(int device, long long bytes) {
    CUresult result = SUCCESS;
    pthread_mutex_lock(&accounts);
    if (bytes > 0 && used_on(device) + bytes > read_number(AT("gpus/%s/memory", NAME(device)), 0)) {
        result = OUT_OF_MEMORY;
    } else {
        const char *own = AT("processes/%s/%s", own_name, NAME(device));
        long long all = read_number(own, 0) + bytes;
        /* Without a context it is not on the device any more. */
        if (all > 0 ? !write_number(own, all) : unlink(own) != 0) result = UNKNOWN;
    }
    pthread_mutex_unlock(&accounts);
    return result;
}

CUresult cuCtxCreate_v2(CUcontext *context, unsigned int flags, CUdevice device) {
    USE();
    (void)flags;
    if (!context) return INVALID_VALUE;
    if (device < 0 || device >= shown_count) return INVALID_DEVICE;
    int mode = compute_mode(shown[device]);
    int is_taken = used_on(shown[device]) > read_number(AT("processes/%s/%s", own_name, NAME(shown[device])), 0);
    if (mode == PROHIBITED || (mode == EXCLUSIVE_PROCESS && is_taken)) return DEVICE_UNAVAILABLE;
    CUresult result = account(shown[device], CONTEXT);
    if (result) return result;
    if (!(*context = malloc(sizeof **context))) return OUT_OF_MEMORY;
    (*context)->number = device;
    current = *context;
    return SUCCESS;
}

/* The one context of each device that the runtime uses. It stays for as long as the process lives. */
static CUcontext primary[MAX_DEVICES];

CUresult cuDevicePrimaryCtxRetain(CUcontext *context, CUdevice device) {
    static pthread_mutex_t making = PTHREAD_MUTEX_INITIALIZER;
    USE();
    if (!context) return INVALID_VALUE;
    if (device < 0 || device >= shown_count) return INVALID_DEVICE;
    CUcontext before = current;
    pthread_mutex_lock(&making);
    CUresult result = primary[device] ? SUCCESS : cuCtxCreate_v2(&primary[device], 0, device);
    pthread_mutex_unlock(&making);
    current = before;
    *context = primary[device];
    return result;
}

/* Torch asks before every change of the device, so this reads no file. */
CUresult cuDevicePrimaryCtxGetState(CUdevice device, unsigned int *flags, int *active) {
    if (owner != getpid()) return NOT_INITIALIZED;
    if (device < 0 || device >= shown_count) return INVALID_DEVICE;
    *flags = 0;
    *active = primary[device] != NULL;
    return SUCCESS;
}

CUresult cuCtxGetCurrent(CUcontext *context) {
    if (owner != getpid()) return NOT_INITIALIZED;
    *context = current;
    return SUCCESS;
}

CUresult cuCtxSetCurrent(CUcontext context) {
    if (owner != getpid()) return NOT_INITIALIZED;
    current = context;
    return SUCCESS;
}

/* Not NVIDIA's: the stand-in for the runtime says that a device computes or copies now. */
CUresult standInWork(CUdevice device) {
    struct timespec now;
    USE();
    if (device < 0 || device >= shown_count) return INVALID_DEVICE;
    FILE *file = fopen(AT("gpus/%s/work", NAME(shown[device])), "ae");
    if (!file) return UNKNOWN;
    clock_gettime(CLOCK_REALTIME, &now);
    fprintf(file, "%d %lld\n", getpid(), now.tv_sec * 1000000LL + now.tv_nsec / 1000);
    return fclose(file) ? UNKNOWN : SUCCESS;
}

/* Not NVIDIA's: whether a device changes the bytes that it is sent. */
CUresult standInGarbles(CUdevice device) {
    return is_there(AT("gpus/%s/garbles", NAME(shown[device])));
}

CUresult cuCtxDestroy_v2(CUcontext context) {
    USE();
    if (!context) return INVALID_CONTEXT;
    CUresult result = account(shown[context->number], -CONTEXT);
    if (current == context) current = NULL;
    free(context);
    return result;
}

CUresult cuCtxSynchronize(void) {
    USE();
    return current ? SUCCESS : INVALID_CONTEXT;
}

CUresult cuMemGetInfo_v2(size_t *free_bytes, size_t *total) {
    USE();
    if (!current) return INVALID_CONTEXT;
    int device = shown[current->number];
    *total = (size_t)read_number(AT("gpus/%s/memory", NAME(device)), 0);
    *free_bytes = *total - (size_t)used_on(device);
    return SUCCESS;
}

CUresult cuMemAlloc_v2(CUdeviceptr *pointer, size_t bytes) {
    USE();
    if (!current) return INVALID_CONTEXT;
    if (!pointer || !bytes) return INVALID_VALUE;
    CUresult result = account(shown[current->number], (long long)bytes);
    if (result) return result;
    struct allocation *made = malloc(sizeof *made);
    if (!made) return OUT_OF_MEMORY;
    *made = (struct allocation){current->number, (long long)bytes};
    *pointer = (CUdeviceptr)(uintptr_t)made;
    return SUCCESS;
}

/* The memory has no content, so this is only work. */
CUresult cuMemsetD8_v2(CUdeviceptr pointer, unsigned char value, size_t count) {
    USE();
    (void)value;
    if (!current) return INVALID_CONTEXT;
    return pointer && count ? standInWork(current->number) : INVALID_VALUE;
}

/* Managed memory is a mapping of the device `nvidia-uvm`. NVML counts it for no process. */
enum { MAX_MANAGED = 64, IS_MANAGED = 8 };
static struct { CUdeviceptr start; size_t bytes; } managed[MAX_MANAGED];
static int managed_count;

CUresult cuMemAllocManaged(CUdeviceptr *pointer, size_t bytes, unsigned int flags) {
    USE();
    if (!current) return INVALID_CONTEXT;
    if (!pointer || !bytes || (flags != 1 && flags != 2)) return INVALID_VALUE;
    if (managed_count == MAX_MANAGED) return OUT_OF_MEMORY;
    int device = open(AT("nvidia-uvm"), O_RDWR | O_CREAT | O_CLOEXEC, 0666);
    void *memory = mmap(NULL, bytes, PROT_NONE, MAP_SHARED, device, 0);
    close(device);
    if (memory == MAP_FAILED) return OUT_OF_MEMORY;
    managed[managed_count].start = *pointer = (CUdeviceptr)(uintptr_t)memory;
    managed[managed_count++].bytes = bytes;
    return write_number(AT("processes/%s/managed", own_name), 1) ? SUCCESS : UNKNOWN;
}

/* It knows managed memory only. */
CUresult cuPointerGetAttribute(void *data, int attribute, CUdeviceptr pointer) {
    USE();
    for (int at = 0; data && attribute == IS_MANAGED && at < managed_count; at++) {
        if (pointer - managed[at].start >= managed[at].bytes) continue;
        *(unsigned int *)data = 1;
        return SUCCESS;
    }
    return INVALID_VALUE;
}

CUresult cuMemFree_v2(CUdeviceptr pointer) {
    USE();
    for (int nth = 0; nth < managed_count; nth++) {
        if (pointer != managed[nth].start) continue;
        munmap((void *)(uintptr_t)pointer, managed[nth].bytes);
        managed[nth] = managed[--managed_count];
        if (!managed_count) unlink(AT("processes/%s/managed", own_name));
        return SUCCESS;
    }
    struct allocation *made = (struct allocation *)(uintptr_t)pointer;
    if (!made) return SUCCESS;
    int device = shown[made->number];
    CUresult result = is_there(AT("gpus/%s/leaks", NAME(device))) ? SUCCESS : account(device, -made->bytes);
    free(made);
    return result;
}

/* Triton needs these to start. It can then compile a kernel, and fails to load it. */
CUresult cuCtxGetDevice(void) { return NOT_SUPPORTED; }
CUresult cuCtxGetLimit(void) { return NOT_SUPPORTED; }
CUresult cuCtxSetLimit(void) { return NOT_SUPPORTED; }
CUresult cuDeviceGetAttribute(void) { return NOT_SUPPORTED; }
CUresult cuFuncGetAttribute(void) { return NOT_SUPPORTED; }
CUresult cuFuncSetAttribute(void) { return NOT_SUPPORTED; }
CUresult cuFuncSetCacheConfig(void) { return NOT_SUPPORTED; }
CUresult cuModuleGetFunction(void) { return NOT_SUPPORTED; }
CUresult cuModuleLoadData(void) { return NOT_SUPPORTED; }
CUresult cuModuleUnload(void) { return NOT_SUPPORTED; }
CUresult cuPointerGetAttributes(void) { return NOT_SUPPORTED; }
CUresult cuStreamIsCapturing(void) { return NOT_SUPPORTED; }

CUresult cuGetErrorString(CUresult error, const char **text) {
    *text = error == NOT_SUPPORTED ? "operation not supported" : "unknown error";
    return SUCCESS;
}

/* The rest is for other processes: it works without a context, and on a process that does nothing itself. */

struct search { int pid; char name[64]; };

static void find_process(int pid, const char *name, void *with) {
    struct search *search = with;
    if (pid == search->pid) snprintf(search->name, sizeof search->name, "%s", name);
}

/* What another process is asked for, and its directory; a process that does not use CUDA has none. */
#define REACH(number, directory)                        \
    struct search search = {number, ""};                \
    const char *directory = search.name;                \
    do {                                                \
        if (owner != getpid()) return NOT_INITIALIZED;  \
        ASK();                                          \
        each_process(find_process, &search);            \
        if (!*search.name) return INVALID_VALUE;        \
    } while (0)

static int is_zero(const void *bytes, size_t count) {
    const unsigned char *at = bytes;
    while (count--)
        if (*at++) return 0;
    return 1;
}

static void note(const char *call, int pid, const char *arguments) {
    FILE *file = fopen(AT("calls"), "a");
    if (!file) return;
    fprintf(file, "%s %d%s\n", call, pid, arguments);
    fclose(file);
}

/* Why the driver cannot take a process off its devices. It does not bring such a process back into a good state. */
static CUresult loses(const char *name) {
    char driver[MAX_TEXT];
    if (is_there(AT("processes/%s/doomed", name))) return UNKNOWN;
    if (is_there(AT("processes/%s/managed", name))) return NOT_SUPPORTED;
    int is_new = read_text(AT("driver_version"), driver) && atoi(driver) >= SHARED_MEMORY;
    return is_there(AT("processes/%s/shared", name)) && !is_new ? NOT_SUPPORTED : SUCCESS;
}

/* All that a process has on its GPUs crosses the bus. */
static void copy_memory(const char *name) {
    long long rate = read_number(AT("copy_rate"), 0), bytes = 0;
    for (int gpu = 0; rate > 0 && gpu < MAX_GPUS; gpu++) bytes += read_number(AT("processes/%s/%d", name, gpu), 0);
    if (bytes) sleep((unsigned int)(bytes / rate));
}

static CUresult become(const char *name, long long from, long long to) {
    if (read_number(AT("processes/%s/state", name), RUNNING) != from) return ILLEGAL_STATE;
    CUresult lost = to == CHECKPOINTED ? loses(name) : SUCCESS;
    if (lost) return write_number(AT("processes/%s/state", name), FAILED) ? lost : UNKNOWN;
    return write_number(AT("processes/%s/state", name), to) ? SUCCESS : UNKNOWN;
}

CUresult cuCheckpointProcessGetRestoreThreadId(int pid, int *thread) {
    REACH(pid, name);
    (void)name;
    *thread = pid;
    return SUCCESS;
}

CUresult cuCheckpointProcessGetState(int pid, int *state) {
    REACH(pid, name);
    *state = (int)read_number(AT("processes/%s/state", name), RUNNING);
    return SUCCESS;
}

CUresult cuCheckpointProcessLock(int pid, CUcheckpointLockArgs *args) {
    char arguments[64];
    snprintf(arguments, sizeof arguments, " timeout=%u", args->timeoutMs);
    note("lock", pid, arguments);
    REACH(pid, name);
    if (args->reserved0 || !is_zero(args->reserved1, sizeof args->reserved1)) return INVALID_VALUE;
    /* Whatever timeout was given. */
    while (is_there(AT("processes/%s/linked", name)) && began(pid) >= 0) usleep(PAUSE_US);
    return become(name, RUNNING, LOCKED);
}

CUresult cuCheckpointProcessCheckpoint(int pid, CUcheckpointCheckpointArgs *args) {
    note("checkpoint", pid, "");
    REACH(pid, name);
    if (!is_zero(args, sizeof *args)) return INVALID_VALUE;
    /* The driver says so of every process that uses a slice (github.com/NVIDIA/cuda-checkpoint/issues/42). */
    for (int device = MAX_GPUS; device < MAX_DEVICES; device++)
        if (is_there(AT("processes/%s/%s", name, NAME(device)))) return OUT_OF_MEMORY;
    copy_memory(name);
    return become(name, LOCKED, CHECKPOINTED);
}

/* The GPU that a process goes to from this one; -1 when the pairs do not say. */
static int target(const CUcheckpointRestoreArgs *args, int gpu) {
    if (!args->gpuPairsCount) return gpu;
    CUuuid own = uuid_of(gpu);
    int count = count_gpus();
    for (unsigned int at = 0; at < args->gpuPairsCount; at++) {
        if (memcmp(&own, &args->gpuPairs[at].oldUuid, sizeof own)) continue;
        for (int other = 0; other < count; other++) {
            CUuuid uuid = uuid_of(other);
            if (!memcmp(&uuid, &args->gpuPairs[at].newUuid, sizeof uuid)) return other;
        }
    }
    return -1;
}

/* Pairs must map all GPUs of the machine onto each other, whatever CUDA_VISIBLE_DEVICES hides, and each onto one of the same chip. */
static int is_valid_map(const CUcheckpointRestoreArgs *args) {
    int count = count_gpus(), taken[MAX_GPUS] = {0};
    if (read_number(AT("cuda_version"), 0) < MOVES || args->gpuPairsCount != (unsigned int)count) return 0;
    for (int gpu = 0; gpu < count; gpu++) {
        char chip[MAX_TEXT], other[MAX_TEXT];
        int to = target(args, gpu);
        if (to < 0 || taken[to]++) return 0;
        if (!read_text(AT("gpus/%d/name", gpu), chip) || !read_text(AT("gpus/%d/name", to), other) || strcmp(chip, other)) return 0;
    }
    return 1;
}

CUresult cuCheckpointProcessRestore(int pid, CUcheckpointRestoreArgs *args) {
    long long bytes[MAX_GPUS] = {0};
    char arguments[64] = "";
    if (args->gpuPairsCount) snprintf(arguments, sizeof arguments, " pairs=%u", args->gpuPairsCount);
    note("restore", pid, arguments);
    REACH(pid, name);
    if (is_there(AT("processes/%s/stuck", name))) return OPERATING_SYSTEM;
    if (!is_zero(args->reserved, sizeof args->reserved) || args->reserved1) return INVALID_VALUE;
    if (!args->gpuPairs != !args->gpuPairsCount) return INVALID_VALUE;
    if (args->gpuPairs && !is_valid_map(args)) return INVALID_VALUE;
    int count = count_gpus();
    for (int gpu = 0; gpu < count; gpu++) bytes[target(args, gpu)] = read_number(AT("processes/%s/%d", name, gpu), 0);
    for (int gpu = 0; gpu < count; gpu++) {
        if (!bytes[gpu] || used_on(gpu) + bytes[gpu] <= read_number(AT("gpus/%d/memory", gpu), 0)) continue;
        /* Driver 580 never restores it after that, whatever room there is (github.com/NVIDIA/cuda-checkpoint/issues/44). */
        write_number(AT("processes/%s/stuck", name), 1);
        return OUT_OF_MEMORY;
    }
    copy_memory(name);
    CUresult result = become(name, CHECKPOINTED, LOCKED);
    for (int gpu = 0; gpu < count && !result; gpu++) {
        if (bytes[gpu]) write_number(AT("processes/%s/%d", name, gpu), bytes[gpu]);
        else unlink(AT("processes/%s/%d", name, gpu));
    }
    int devices[MAX_DEVICES], shows = read_shown(name, devices);
    for (int at = 0; at < shows; at++)
        if (!is_slice(devices[at]) && target(args, devices[at]) >= 0) devices[at] = target(args, devices[at]);
    return result || write_shown(name, devices, shows) ? result : UNKNOWN;
}

CUresult cuCheckpointProcessUnlock(int pid, CUcheckpointUnlockArgs *args) {
    note("unlock", pid, "");
    REACH(pid, name);
    if (!is_zero(args, sizeof *args)) return INVALID_VALUE;
    return become(name, LOCKED, RUNNING);
}
