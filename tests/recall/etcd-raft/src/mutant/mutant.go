// Package mutant switches on the planted bug that the environment variable MUTANT names.
package mutant

import (
	"log"
	"os"
)

var chosen = os.Getenv("MUTANT")

// On reports whether this bug is switched on.
func On(name string) bool {
	return name == chosen
}

// Differs is On for a place where correct code would now do something else. It logs that, to help you explain a miss.
func Differs(name string) bool {
	if On(name) {
		log.Print("MUTANT made a difference")
	}
	return On(name)
}
