/* Switches on the planted bug that the environment variable MUTANT names. */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* Whether this bug is on.  Call it where correct code would do something else, because it logs that, at most once a
 * second. */
static inline int mutant_differs(const char *name)
{
    static time_t logged;
    const char *selected = getenv("MUTANT");

    if (!selected || strcmp(selected, name)) {
        return 0;
    }
    if (logged != time(NULL)) {
        logged = time(NULL);
        fputs("MUTANT made a difference\n", stderr);
    }
    return 1;
}
