/* Supervises its arguments, if it has any.  Otherwise, after SIGUSR1, it sleeps by a system call of its own. */
#include <signal.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

int main(int count, char **arguments) {
    if (count > 1) return fork() ? wait(0) : execvp(arguments[1], arguments + 1);
    sigset_t set; struct timespec due; long number = 230;
    sigemptyset(&set); sigaddset(&set, SIGUSR1); sigprocmask(SIG_BLOCK, &set, 0);
    sigwaitinfo(&set, 0);
    clock_gettime(CLOCK_MONOTONIC, &due);
    due.tv_sec += 600;
    __asm__ volatile("syscall" : "+a"(number) : "D"(CLOCK_MONOTONIC), "S"(TIMER_ABSTIME), "d"(&due) : "rcx", "r11", "memory");
}
