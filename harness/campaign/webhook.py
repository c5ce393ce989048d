"""The webhook of a campaign: what is sent to `[notify] url`, and how often it is tried.

A child process sends it (`harness.campaign.notifier`).  docs/campaigns.md describes the body.
"""

from __future__ import annotations

import http.client
import os
import socket
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.campaign.plan import FIRST_FAILURE, PLAN, CampaignPlan
from onethrone.harness.campaign.plan import read as read_plan
from onethrone.harness.campaign.totals import read_totals
from onethrone.harness.campaign.verdict import decide

PAUSES_S = (1.0, 5.0)
"""Before the second try, and before the third and last one."""
ANSWER_S = 10.0
"""For the server to accept the connection, and to answer."""
FAILURES_MAX = 20
"""Maximum number of distinct failures in a body."""


def url_of(plan: CampaignPlan) -> str:
    """Where to send to; empty: nowhere.  Raises UsageError if it names an environment variable that is not set."""
    url = os.path.expandvars(plan.notify.url)
    if plan.notify.url and not url.startswith(("http://", "https://")):
        raise UsageError(
            "it is neither http:// nor https://, or its environment variable is not set", where="[notify] url"
        )
    return url


def send(campaign: Path, event: str) -> int:
    """Send it, in up to three tries.  The exit code: 0 if the server took it, else 1, and why on standard error."""
    try:
        url = url_of(read_plan(campaign / PLAN))
        data = msgspec.json.encode(body(campaign, event))
    except UsageError as error:
        print(error, file=sys.stderr)
        return 1
    for pause_s in (*PAUSES_S, None):
        why, again = _post(url, data)
        if not why:
            return 0
        if pause_s is None or not again:
            break
        time.sleep(pause_s)
    print(why, file=sys.stderr)
    return 1


def body(campaign: Path, event: str) -> dict[str, Any]:
    """What is sent.  Raises UsageError."""
    plan, tally = read_plan(campaign / PLAN), read_totals(campaign)
    verdict = decide(plan, tally)
    failures = [
        {
            "promise": group.failure.signature.promise,
            "code": group.failure.signature.code,
            "message": group.failure.message,
            "system": group.failure.signature.system,
            "bug": group.failure.signature.bug,
            "expected": group.setting in verdict.expected,
            "runs": sum(group.runs.values()),
            "folder": group.failure.folder,
        }
        for group in verdict.groups[:FAILURES_MAX]
    ]
    sentence = verdict.sentence
    if event == FIRST_FAILURE:
        first = next(group.failure for group in verdict.groups if group.setting not in verdict.expected)
        sentence = f"First failure: {first.signature.promise}: {first.message}"
    return {
        "event": event,
        "id": f"{campaign.parent.name}/{campaign.name}/{event}/{tally.sessions}",
        "text": f"{plan.name} on {socket.gethostname()}: {sentence}",
        "campaign": str(campaign),
        "valid": verdict.valid,
        "summary": verdict.sentence,
        "ended": tally.over,
        "runs": tally.total.runs,
        "failures": failures,
    }


class _NoRedirect(urllib.request.HTTPRedirectHandler):
    """A POST that is redirected would arrive as a GET without a body."""

    def redirect_request(self, *about: Any) -> None:
        return None


def _post(url: str, data: bytes) -> tuple[str, bool]:
    """Why it did not arrive, empty if it did; and whether to try again."""
    headers = {"Content-Type": "application/json", "User-Agent": "onethrone"}
    try:
        request = urllib.request.Request(url, data, headers, method="POST")
        with urllib.request.build_opener(_NoRedirect).open(request, timeout=ANSWER_S):
            return "", False
    except urllib.error.HTTPError as error:
        error.close()
        return f"its server answered {error.code}", error.code >= 500 or error.code in (408, 429)
    except urllib.error.URLError as error:
        return f"its server cannot be reached: {error.reason}", True
    except TimeoutError:
        return f"its server did not answer within {ANSWER_S:g} s", True
    except (OSError, http.client.HTTPException) as error:
        return f"its server does not speak HTTP, or hung up: {type(error).__name__}", True
    except ValueError:
        return "[notify] url is not an address", False
