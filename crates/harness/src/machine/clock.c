// The wall clock of one process, ahead of the machine's by the seconds in the file that CLOCK_AHEAD names.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>

static const volatile int64_t *ahead;
static int (*machine_clock)(clockid_t, struct timespec *);

__attribute__((constructor)) static void begin(void) {
    const char *path = getenv("CLOCK_AHEAD");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *seen = mmap(NULL, sizeof *ahead, PROT_READ, MAP_SHARED, file, 0);
    *(void **)&machine_clock = dlsym(RTLD_NEXT, "clock_gettime");
    if (seen == MAP_FAILED || !machine_clock) {
        perror("CLOCK_AHEAD");
        abort();
    }
    ahead = seen;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = machine_clock ? machine_clock(clock, now) : -1;
    if (result == 0 && ahead && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        now->tv_sec += *ahead;
    }
    return result;
}
