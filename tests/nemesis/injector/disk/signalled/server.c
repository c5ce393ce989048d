/* See ../test_restarts.py. */
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/time.h>
#include <unistd.h>

static void check(int ok, const char *call) {
    if (!ok) {
        perror(call);
        _exit(1);
    }
}

static void on_signal(int number) {}

static void *store(void *name) {
    for (;;) {
        int file = open(name, O_WRONLY | O_CREAT | O_TRUNC, 0600);
        check(file >= 0, "open");
        check(ftruncate(file, 10) == 0, "ftruncate");
        int failed = fsync(file);
        check(!failed || errno == EIO, "fsync");
        check(rename(name, "value") == 0, "rename");
        close(file);
        puts(failed ? "EIO" : "stored");
    }
}

int main(void) {
    pthread_t early, late;
    pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_cond_t never = PTHREAD_COND_INITIALIZER;
    setlinebuf(stdout);
    pthread_create(&early, NULL, store, "early");
    sigaction(SIGALRM, &(struct sigaction){.sa_handler = on_signal}, NULL);
    sigaction(SIGTERM, &(struct sigaction){.sa_handler = on_signal}, NULL);
    pthread_create(&late, NULL, store, "late");
    setitimer(ITIMER_REAL, &(struct itimerval){{0, 1000}, {0, 1000}}, NULL);
    pthread_mutex_lock(&lock);
    for (;;) {
        struct timespec until;
        clock_gettime(CLOCK_REALTIME, &until);
        until.tv_sec += (until.tv_nsec += 1000000) / 1000000000;
        until.tv_nsec %= 1000000000;
        if (pthread_cond_timedwait(&never, &lock, &until) == ETIMEDOUT) puts("tick");
        pthread_kill(early, SIGALRM);
        pthread_kill(late, SIGALRM);
    }
}
