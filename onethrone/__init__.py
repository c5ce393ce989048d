"""Onethrone: a fault-injection harness for leader election.

These modules are public:

| module | import it to |
|---|---|
| `onethrone.systems` | write a plug-in for the system that you want to test |
| `onethrone.hosts` | write a plug-in that creates a new kind of host |
| `onethrone.testing` | run a failing case that `onethrone shrink` saved as a test |
| `onethrone.errors` | raise or catch Onethrone's errors |

`onethrone.harness`, `onethrone.nemesis`, `onethrone.checker` and `onethrone.node` are the four folders at the top of
the repository.  They are internal, and may change in any release.
"""

# Import nothing here: a lab's supervisor loads this file without site-packages, and every command waits for it.
