"""Warnings have a budget (node/agent/rate_limited_log.py)."""

from __future__ import annotations

from onethrone.node.agent.rate_limited_log import BURST, MAX_LENGTH, WINDOW_S, RateLimitedLog


def test_warnings_over_the_budget_are_counted_and_the_count_is_logged_when_the_window_ends() -> None:
    lines: list[str] = []
    now = [1000.0]
    limited_log = RateLimitedLog(lambda level, text: lines.append(f"{level} {text}"), lambda: now[0])
    for number in range(BURST + 7):
        limited_log.log("WARN", str(number))
    limited_log.log("ERROR", "of another level")
    assert lines == [*(f"WARN {number}" for number in range(BURST)), "ERROR of another level"]
    now[0] += WINDOW_S
    limited_log.flush()
    assert lines[BURST + 1 :] == ["WARN 7 more warnings were suppressed to keep this log short"]
    limited_log.log("WARN", "again")
    assert lines[-1] == "WARN again"


def test_every_level_has_a_budget() -> None:
    lines: list[str] = []
    now = [1000.0]
    limited_log = RateLimitedLog(lambda level, text: lines.append(level), lambda: now[0])
    for level in ("WARN", "ERROR", "INFO"):
        for _ in range(10_000):
            limited_log.log(level, "again")
        assert lines.count(level) == BURST
    now[0] += WINDOW_S
    limited_log.flush()
    assert len(lines) == 3 * (BURST + 1)


def test_a_line_is_bounded_and_holds_no_control_characters() -> None:
    lines: list[str] = []
    limited_log = RateLimitedLog(lambda level, text: lines.append(text))
    limited_log.log("WARN", "cannot connect to server 7 at \x1b]0;title\x07\u202e\n" + "x" * 2000)
    (line,) = lines
    assert line.startswith(r"cannot connect to server 7 at \x1b]0;title\x07\u202e\n" + "xxx")
    assert len(line) == MAX_LENGTH
    assert line.endswith("x...")
