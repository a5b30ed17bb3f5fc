// An LD_PRELOAD library that delays fsyncs, and delays or fails DNS lookups. The files that SYNC_DELAY_FILE and
// LOOKUP_DELAY_FILE name hold the delays in milliseconds. They are read again while a call waits, so lowering a delay
// releases the call. A negative lookup delay makes lookups fail. If the file CLOCK_FAILURE_FILE is created, the thread
// CLOCK_FAILURE_THREAD fails to read the clock once, which makes Rust's standard library panic.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long delay_ms(const char *variable) {
    const char *path = getenv(variable);
    FILE *file = path ? fopen(path, "r") : NULL;
    long delay = 0;
    if (file) {
        if (fscanf(file, "%ld", &delay) != 1) delay = 0;
        fclose(file);
    }
    return delay;
}

static void delay(const char *variable) {
    for (long waited_ms = 0, left_ms; (left_ms = delay_ms(variable) - waited_ms) > 0; waited_ms += 10)
        usleep(1000 * (left_ms < 10 ? left_ms : 10));
}

static int delayed_sync(long call, int fd) {
    delay("SYNC_DELAY_FILE");
    return syscall(call, fd);
}

int fsync(int fd) { return delayed_sync(SYS_fsync, fd); }

int fdatasync(int fd) { return delayed_sync(SYS_fdatasync, fd); }

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **result) {
    long fault = delay_ms("LOOKUP_DELAY_FILE");
    if (fault) fprintf(stderr, "injected a DNS fault\n");
    if (fault < 0) return EAI_AGAIN;
    delay("LOOKUP_DELAY_FILE");
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    return real(host, service, hints, result);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static __typeof__(clock_gettime) *real;
    const char *thread = getenv("CLOCK_FAILURE_THREAD");
    char name[16];
    if (thread && !prctl(PR_GET_NAME, name) && !strcmp(name, thread) && !unlink(getenv("CLOCK_FAILURE_FILE")))
        return -1;
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    return real(clock, time);
}
