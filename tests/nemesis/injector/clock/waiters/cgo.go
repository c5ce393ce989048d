// Adds a wait in C to waiter.go.
package main

// #include <time.h>
// static void nap(void) {
//     struct timespec due;
//     clock_gettime(CLOCK_MONOTONIC, &due);
//     due.tv_nsec += 20000000; due.tv_sec += due.tv_nsec / 1000000000; due.tv_nsec %= 1000000000;
//     while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &due, 0)) {}
// }
import "C"

func init() { ways["c"] = func() { C.nap() } }
