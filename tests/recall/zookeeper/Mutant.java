package org.apache.zookeeper.server.quorum;

import org.slf4j.LoggerFactory;

/** Switches on the planted bug that the system property "mutant" names. */
public final class Mutant {
    /** Whether this bug is on. Call it where correct code would do something else, because it logs that. */
    public static boolean differs(String name) {
        boolean isOn = name.equals(System.getProperty("mutant"));
        if (isOn) {
            LoggerFactory.getLogger(Mutant.class).info("MUTANT made a difference");
        }
        return isOn;
    }
}
