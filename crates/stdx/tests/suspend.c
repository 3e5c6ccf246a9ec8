// Simulates a suspend: from the second reading on, the clock that counts suspended time is an hour ahead.
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    static int readings;
    int result = (int)syscall(SYS_clock_gettime, clock, now);
    if (result == 0 && clock == CLOCK_BOOTTIME && readings++ > 0) {
        now->tv_sec += 3600;
    }
    return result;
}
