/* A library for LD_PRELOAD that moves the wall clock of a host's processes.
 *
 * The target of the symbolic link /var/lib/clock is the offset in seconds. `ln -sfn` changes it
 * atomically, also for running processes. Monotonic clocks keep their time. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static long offset_seconds(void) {
    char text[32] = {0};
    int saved_errno = errno;
    ssize_t length = readlink("/var/lib/clock", text, sizeof text - 1);
    errno = saved_errno;

    return length > 0 ? atol(text) : 0;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*original)(clockid_t, struct timespec *);
    if (!original) original = dlsym(RTLD_NEXT, "clock_gettime");

    int result = original(clock, now);
    if (result == 0 && clock == CLOCK_REALTIME) now->tv_sec += offset_seconds();
    return result;
}

int gettimeofday(struct timeval *result, void *zone) {
    (void)zone;
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);

    TIMESPEC_TO_TIMEVAL(result, &now);
    return 0;
}

time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);

    if (result) *result = now.tv_sec;
    return now.tv_sec;
}
