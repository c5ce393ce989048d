// The switch for the planted bugs. The build copies this file into the library.

package raft

import (
	"log"
	"os"
)

var mutant = os.Getenv("MUTANT")

// differs reports whether this bug is on, and if so logs that it made a difference. No pattern reads that line.
func differs(bug string) bool {
	if bug == mutant {
		log.Printf("MUTANT made a difference: %s", bug)
	}
	return bug == mutant
}
