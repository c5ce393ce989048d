/* Waits for 20 ms in every way, again and again.  test_timed_waits.py describes the output. */
#define _GNU_SOURCE
#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <threads.h>
#include <unistd.h>

enum { WALL = CLOCK_REALTIME, STEADY = CLOCK_MONOTONIC, STEP = 20000000, SECOND = 1000000000 };
static pthread_mutex_t held = PTHREAD_MUTEX_INITIALIZER;
static pthread_rwlock_t written = PTHREAD_RWLOCK_INITIALIZER;
static sem_t empty;
static timer_t timer;
static __thread struct itimerspec due;

static long now(int clock) { struct timespec t; clock_gettime(clock, &t); return t.tv_sec * SECOND + t.tv_nsec; }
static struct timespec *soon(int clock) {
    long at = now(clock) + STEP;
    due.it_value = (struct timespec){at / SECOND, at % SECOND};
    return &due.it_value;
}
static int reached(void) { return now(STEADY) >= due.it_value.tv_sec * SECOND + due.it_value.tv_nsec; }
static int timed_out(int result) { return result == -1 && errno == ETIMEDOUT; }
static int await(int number) { sigset_t set; sigemptyset(&set); sigaddset(&set, number); return sigwaitinfo(&set, 0) > 0; }
static int condition(int clock) {
    pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER; pthread_condattr_t how; pthread_cond_t cond; int result;
    pthread_condattr_init(&how); pthread_condattr_setclock(&how, clock); pthread_cond_init(&cond, &how);
    pthread_mutex_lock(&mutex); soon(clock);
    while (!(result = pthread_cond_timedwait(&cond, &mutex, &due.it_value))) {}
    return result == ETIMEDOUT;
}
static int descriptor(int flags) {
    long count; int fd = timerfd_create(STEADY, 0);
    return !timerfd_settime(fd, flags, &due, 0) && read(fd, &count, 8) == 8 && !close(fd);
}

static int sleep_for(void) { return !usleep(STEP / 1000); }
static int sleep_until(void) { return !clock_nanosleep(STEADY, TIMER_ABSTIME, soon(STEADY), 0) && reached(); }
static int sleep_until_wall(void) { return !clock_nanosleep(WALL, TIMER_ABSTIME, soon(WALL), 0); }
static int sleep_syscall(void) { return !syscall(SYS_clock_nanosleep, STEADY, TIMER_ABSTIME, soon(STEADY), 0L) && reached(); }
static int cond(void) { return condition(STEADY); }
static int cond_wall(void) { return condition(WALL); }
static int cnd_wall(void) {
    cnd_t cnd; mtx_t mtx; int result; cnd_init(&cnd); mtx_init(&mtx, mtx_plain); mtx_lock(&mtx); soon(WALL);
    while (!(result = cnd_timedwait(&cnd, &mtx, &due.it_value))) {}
    return result == thrd_timedout;
}
static int sem_wall(void) { return timed_out(sem_timedwait(&empty, soon(WALL))); }
static int mutex_wall(void) { return pthread_mutex_timedlock(&held, soon(WALL)) == ETIMEDOUT; }
static int rwlock_wall(void) { return pthread_rwlock_timedrdlock(&written, soon(WALL)) == ETIMEDOUT; }
static int futex(void) { int word = 0; return timed_out(syscall(SYS_futex, &word, 128 | 9, 0, soon(STEADY), 0, -1)) && reached(); }
static int futex_changed(void) {
    int word = 1;
    return syscall(SYS_futex, &word, 9, 0, soon(STEADY), 0, -1) == -1 && errno == EAGAIN && sleep_for();
}
static int timerfd_for(void) { due.it_value.tv_nsec = STEP; return descriptor(0); }
static int timerfd_until(void) { soon(STEADY); return descriptor(TFD_TIMER_ABSTIME); }
static int posix_timer(void) { soon(STEADY); return !timer_settime(timer, TIMER_ABSTIME, &due, 0) && await(SIGUSR1); }
static int itimer(void) { return !setitimer(ITIMER_REAL, &(struct itimerval){{0}, {0, STEP / 1000}}, 0) && await(SIGALRM); }
static int epoll(void) { struct epoll_event event; int fd = epoll_create(1); return !epoll_wait(fd, &event, 1, 20) && !close(fd); }

#define WAY(name) {#name, name}
static struct way { const char *name; int (*wait)(void); } ways[] = {
    WAY(sleep_for), WAY(sleep_until), WAY(sleep_until_wall), WAY(sleep_syscall), WAY(cond), WAY(cond_wall), WAY(cnd_wall),
    WAY(sem_wall), WAY(mutex_wall), WAY(rwlock_wall), WAY(futex), WAY(futex_changed), WAY(timerfd_for),
    WAY(timerfd_until), WAY(posix_timer), WAY(itimer), WAY(epoll),
};

static void *repeat(void *argument) {
    for (struct way *way = argument;;) {
        long before = now(STEADY);
        int is_right = way->wait() && now(STEADY) >= before;
        printf("%s%s %ld\n", is_right ? "" : "WRONG-", way->name, (long)time(0));
    }
}

int main(void) {
    sigset_t set; pthread_t thread; int count = sizeof ways / sizeof *ways;
    setlinebuf(stdout);
    sigemptyset(&set); sigaddset(&set, SIGUSR1); sigaddset(&set, SIGALRM); sigprocmask(SIG_BLOCK, &set, 0);
    sem_init(&empty, 0, 0); pthread_mutex_lock(&held); pthread_rwlock_wrlock(&written);
    timer_create(STEADY, &(struct sigevent){.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGUSR1}, &timer);
    printf("%d\n", count);
    for (int i = 0; i < count; i++) pthread_create(&thread, 0, repeat, &ways[i]);
    pause();
}
