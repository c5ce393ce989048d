"""Checks every deadline in the same three steps (docs/checking.md, "Deadlines").

1.  **Measure.** A guarantee lists its raw gaps, such as the periods without a leader (`interface.Gap`).
2.  **Allow.** One table has all the rules that make a gap count for less (`interface.GapRule`).
3.  **Compare** each remaining piece with its deadline (`comparison.compare`), and keep the sum
    (`checker.model.gap_record`).

Example: all servers are killed for 3 s, and elect a leader 7.1 s after their restart. The deadline is 6 s.

    the raw gap                 |------------------- 10.1 s -------------------|
    no-majority, an allowance   |---- 3 s ----|
    what is left                              |------------ 7.1 s -------------|    missed
    cpu-wait, an uncertainty                        |-- 2 s --|                     inconclusive, if this applies too

The other modules each define a type of gap with its rules. A plug-in does the same in its own modules.
"""
