/*
 * The machine that both libraries show. All of it is in files beside the libraries, so that tests see and change it, every process
 * sees the same, and nothing ends with a process that does not end with one on a real machine. README.md says what the files are.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <limits.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { MAX_GPUS = 16, MAX_SLICES = 7, MAX_DEVICES = MAX_GPUS * (1 + MAX_SLICES), MAX_TEXT = 96, PAUSE_US = 5000 };

/* States of a process, `CUprocessState`. */
enum { RUNNING, LOCKED, CHECKPOINTED, FAILED };

static const char own_place;

/* A path below the directory of this library, in memory of the caller's block. */
#define AT(...) at((char[PATH_MAX]){0}, __VA_ARGS__)

__attribute__((format(printf, 2, 3))) static const char *at(char *path, const char *format, ...) {
    Dl_info own;
    if (!dladdr(&own_place, &own) || !own.dli_fname || !strchr(own.dli_fname, '/')) abort();
    size_t length = (size_t)(strrchr(own.dli_fname, '/') + 1 - own.dli_fname);
    if (length >= PATH_MAX) abort();
    memcpy(path, own.dli_fname, length);
    va_list rest;
    va_start(rest, format);
    int written = vsnprintf(path + length, PATH_MAX - length, format, rest);
    va_end(rest);
    if (written < 0 || (size_t)written >= PATH_MAX - length) abort();
    return path;
}

static int is_there(const char *path) {
    return access(path, F_OK) == 0;
}

/* The first line of a file; false when there is none. */
static int read_text(const char *path, char text[MAX_TEXT]) {
    FILE *file = fopen(path, "r");
    if (!file) return 0;
    int found = fgets(text, MAX_TEXT, file) != NULL;
    fclose(file);
    if (found) text[strcspn(text, "\n")] = 0;
    return found;
}

static long long read_number(const char *path, long long otherwise) {
    char text[MAX_TEXT];
    return read_text(path, text) ? atoll(text) : otherwise;
}

/* Replaced, not rewritten: a reader sees the old number or the new one. */
static int write_number(const char *path, long long number) {
    char next[PATH_MAX + 32];
    snprintf(next, sizeof next, "%s~%d", path, getpid());
    FILE *file = fopen(next, "w");
    if (!file) return 0;
    fprintf(file, "%lld\n", number);
    return fclose(file) == 0 && rename(next, path) == 0;
}

/*
 * A device is a GPU, by its number, or a slice of one that is divided (MIG). Its name is that of its directory in `gpus` and of its file
 * with each process: `1` for a GPU, `1.0` for its first slice; in memory of the caller's block.
 */
#define NAME(device) name_of((char[16]){0}, device)

static int slice_of(int gpu, int slice) {
    return MAX_GPUS * (1 + slice) + gpu;
}

static int gpu_of(int device) {
    return device % MAX_GPUS;
}

static int is_slice(int device) {
    return device >= MAX_GPUS;
}

static const char *name_of(char name[16], int device) {
    if (is_slice(device)) snprintf(name, 16, "%d.%d", gpu_of(device), device / MAX_GPUS - 1);
    else snprintf(name, 16, "%d", device);
    return name;
}

/*
 * What a fault makes this function return: for one device, or for all with -1. 0 lets it go on. A function that hangs does so for as
 * long as the fault is there.
 */
static int fault(int device, const char *function) {
    for (;;) {
        char text[MAX_TEXT];
        const char *path = device < 0 ? AT("faults/%s", function) : AT("gpus/%s/faults/%s", NAME(device), function);
        if (!read_text(path, text)) return 0;
        if (strcmp(text, "hang")) return atoi(text);
        usleep(PAUSE_US);
    }
}

static int count_gpus(void) {
    int count = 0;
    while (count < MAX_GPUS && is_there(AT("gpus/%d", count))) count++;
    return count;
}

/* With its slices, if it has any. */
static int is_lost(int device) {
    return is_there(AT("gpus/%d/lost", gpu_of(device)));
}

/* `nvmlComputeMode_t`: who may have a context on a device. */
enum { PROHIBITED = 2, EXCLUSIVE_PROCESS = 3 };

static int compute_mode(int device) {
    return (int)read_number(AT("gpus/%s/compute_mode", NAME(device)), 0);
}

/* In MIG mode, with slices or without: then it cannot be used as a whole. */
static int is_divided(int device) {
    return !is_slice(device) && is_there(AT("gpus/%d/divided", device));
}

static int exists(int device) {
    if (device < 0 || device >= MAX_DEVICES || gpu_of(device) >= count_gpus()) return 0;
    return !is_slice(device) || (is_divided(gpu_of(device)) && is_there(AT("gpus/%s", NAME(device))));
}

/* Whether two devices have one memory: the same, or compute instances of one GPU instance, which a file tells. */
static int share_memory(int one, int other) {
    char instance[MAX_TEXT], others[MAX_TEXT];
    if (one == other) return 1;
    if (!is_slice(one) || !is_slice(other) || gpu_of(one) != gpu_of(other)) return 0;
    return read_text(AT("gpus/%s/instance", NAME(one)), instance) && read_text(AT("gpus/%s/instance", NAME(other)), others)
        && !strcmp(instance, others);
}

/* When a process began, in clock ticks after the start of the system (proc(5), field 22); -1 for one that has ended. */
static long long began(int pid) {
    char path[64], text[1024], state;
    long long ticks;
    snprintf(path, sizeof path, "/proc/%d/stat", pid);
    FILE *file = fopen(path, "r");
    if (!file) return -1;
    size_t length = fread(text, 1, sizeof text - 1, file);
    fclose(file);
    text[length] = 0;
    /* The second field, a name in brackets, may hold anything. */
    const char *rest = strrchr(text, ')');
    const char *form = ") %c %*d %*d %*d %*d %*d %*u %*u %*u %*u %*u %*u %*u %*d %*d %*d %*d %*d %*d %lld";
    if (!rest || sscanf(rest, form, &state, &ticks) != 2 || state == 'Z' || state == 'X') return -1;
    return ticks;
}

/* Calls back with every living process that uses CUDA: its number and the name of its directory in `processes`. */
static void each_process(void (*visit)(int pid, const char *name, void *with), void *with) {
    DIR *all = opendir(AT("processes"));
    if (!all) return;
    for (struct dirent *entry; (entry = readdir(all));) {
        int pid;
        long long since;
        if (sscanf(entry->d_name, "%d-%lld", &pid, &since) == 2 && began(pid) == since) visit(pid, entry->d_name, with);
    }
    closedir(all);
}

struct use {
    int device;
    long long bytes;
};

static void add_use(int pid, const char *name, void *with) {
    struct use *use = with;
    (void)pid;
    /* What a checkpointed process had is in the host's memory. */
    if (read_number(AT("processes/%s/state", name), RUNNING) != CHECKPOINTED)
        use->bytes += read_number(AT("processes/%s/%s", name, NAME(use->device)), 0);
}

/* Bytes that all processes have in the memory of a device. */
static long long used_on(int device) {
    struct use use = {0, 0};
    for (; use.device < MAX_DEVICES; use.device++)
        if (share_memory(use.device, device)) each_process(add_use, &use);
    return use.bytes;
}
