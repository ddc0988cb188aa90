// A library for LD_PRELOAD that makes the file operations in one directory fail.
//
//   FAULT_DIRECTORY  the directory
//   FAULT_KIND       see FAULTS
//   FAULT_AT         how many operations at which it can begin succeed first
//   FAULT_SWITCH     a file. The fault lasts while it exists, and each failed operation is logged there

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

// A late read is one of the database beyond its first page, which the start usually has in its cache.
enum { READS = 1, READS_LATE = 2, CHANGES = 4, ALLOCATES = 8, MAPS = 16, SYNCS = 32, EXTENDS = 64, FREES = 128 };
enum { WRITES = CHANGES | ALLOCATES };

static const struct fault {
    const char *kind;
    // The operations at which it can begin, and those that fail from then on.
    int begins, lasts, error;
    // The operations that end it.
    int ends;
} FAULTS[] = {
    {"full", ALLOCATES, ALLOCATES, ENOSPC},
    // As on an ext4 disk that root has filled, files can be overwritten, but freeing blocks is no help.
    {"no-blocks", EXTENDS, EXTENDS, ENOSPC},
    {"copy-on-write", ALLOCATES, ALLOCATES, ENOSPC, FREES},
    {"eio", READS | CHANGES, READS | CHANGES, EIO},
    {"eio-from-sync", SYNCS, READS | CHANGES, EIO},
    {"eio-once", READS | CHANGES, 0, EIO},
    {"kill", CHANGES, 0, 0},
    {"bad-sectors", READS_LATE, READS_LATE, EIO},
    {"no-maps", MAPS, MAPS, ENODEV},
};

static int path_fails(const char *name, const char *path, int operation) {
    static atomic_long count;
    const char *directory = getenv("FAULT_DIRECTORY");
    if (!path || strncmp(path, directory, strlen(directory))) return 0;
    if (!strstr(path, "/state.db")) operation &= ~READS_LATE;

    const struct fault *fault = FAULTS;
    while (strcmp(fault->kind, getenv("FAULT_KIND"))) fault++;

    if (fault->ends & operation) syscall(SYS_unlinkat, AT_FDCWD, getenv("FAULT_SWITCH"), 0);

    long at = atol(getenv("FAULT_AT"));
    int begins = fault->begins & operation && count++ == at;
    if (!begins && !(fault->lasts & operation && count > at)) return 0;

    int log = syscall(SYS_openat, AT_FDCWD, getenv("FAULT_SWITCH"), O_WRONLY | O_APPEND);
    if (log < 0) return 0;
    dprintf(log, "%s %s\n", name, path);
    syscall(SYS_close, log);

    if (!fault->error) raise(SIGKILL);
    errno = fault->error;
    return 1;
}

static int file_fails(const char *name, int file, int operation) {
    char link[32], path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    syscall(SYS_readlinkat, AT_FDCWD, link, path, sizeof path - 1);
    return path_fails(name, path, operation);
}

static int write_up_to(int file, off_t end) {
    struct stat found;
    return syscall(SYS_fstat, file, &found) == 0 && end > found.st_size ? WRITES | EXTENDS : WRITES;
}

// On a 64-bit system, each argument and result fits a word. The caller ignores the excess ones.
typedef intptr_t word;
#define WRAP(name, failure, fails)                                                  \
    word wrap_##name(word, word, word, word, word, word) __asm__(#name);            \
    word wrap_##name(word a, word b, word c, word d, word e, word f) {              \
        word (*real)(word, word, word, word, word, word) = dlsym(RTLD_NEXT, #name); \
        return (fails) ? failure : real(a, b, c, d, e, f);                          \
    }
#define BY_PATH(name, operation) WRAP(name, -1, path_fails(#name, (char *)a, operation))
#define BY_FILE(name, operation) WRAP(name, -1, file_fails(#name, a, operation))
#define OPEN(flags) ((flags) & O_CREAT || ((flags) & O_TMPFILE) == O_TMPFILE ? WRITES : READS)
#define READ(end) ((end) > 4096 ? READS | READS_LATE : READS)

BY_PATH(open, OPEN(b))
BY_PATH(open64, OPEN(b))
BY_PATH(stat, READS)
BY_PATH(stat64, READS)
BY_PATH(lstat64, READS)
BY_PATH(mkdir, WRITES)
BY_PATH(rename, CHANGES)
BY_PATH(unlink, CHANGES)
BY_PATH(rmdir, CHANGES)
BY_FILE(fstat64, READS)
BY_FILE(read, READ(c))
BY_FILE(pread64, READ(c + d))
BY_FILE(write, WRITES | EXTENDS)
BY_FILE(pwrite64, write_up_to(a, c + d))
BY_FILE(fsync, WRITES | SYNCS)
BY_FILE(fdatasync, WRITES | SYNCS)
BY_FILE(ftruncate64, b ? CHANGES : CHANGES | FREES)
WRAP(opendir, 0, path_fails("opendir", (char *)a, READS))
WRAP(mmap64, -1, (int)e >= 0 && file_fails("mmap", e, MAPS | READS))
WRAP(statx, -1, b && *(char *)b ? path_fails("statx", (char *)b, READS) : file_fails("statx", a, READS))
