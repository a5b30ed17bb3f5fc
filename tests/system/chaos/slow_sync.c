// An LD_PRELOAD library that delays fsync and fdatasync. The file that SYNC_DELAY_FILE names holds the delay in
// milliseconds. It is read again while a call waits, so lowering the delay releases the call.
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static long delay_ms(void) {
    const char *path = getenv("SYNC_DELAY_FILE");
    FILE *file = path ? fopen(path, "r") : NULL;
    long delay = 0;
    if (file) {
        if (fscanf(file, "%ld", &delay) != 1) delay = 0;
        fclose(file);
    }
    return delay;
}

static int delayed(long call, int fd) {
    for (long waited_ms = 0; waited_ms < delay_ms(); waited_ms += 10) usleep(10000);
    return syscall(call, fd);
}

int fsync(int fd) { return delayed(SYS_fsync, fd); }

int fdatasync(int fd) { return delayed(SYS_fdatasync, fd); }
