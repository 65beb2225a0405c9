/* Preloaded by crashes.test.ts. Once CRASH is set, the main thread ends in that way at its next call of these functions. */
#define _GNU_SOURCE
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static void crash_if_requested(void)
{
	const char *how = gettid() == getpid() ? getenv("CRASH") : NULL;

	if (!how)
		return;
	prctl(PR_SET_DUMPABLE, 0);
	if (!strcmp(how, "abort"))
		abort();
	if (!strcmp(how, "fault"))
		*(volatile int *)8 = 0;
	kill(getpid(), atoi(how));
}

/* Each check of a page reads the coarse clock. */
int clock_gettime(clockid_t clock, struct timespec *now)
{
	if (clock == CLOCK_MONOTONIC_COARSE)
		crash_if_requested();
	return syscall(SYS_clock_gettime, clock, now);
}

/* LMDB never calls this. */
mode_t umask(mode_t mask)
{
	crash_if_requested();
	return syscall(SYS_umask, mask);
}
