"""The docs describe everything that a lease test adds to the history."""

import msgspec
import pytest

from onethrone.plugins.leases.checker.ops import Lead, LockOwners, Want, WorkReport
from onethrone.plugins.leases.checker.run_part import LeaseTerms
from tests.checker.documented import undocumented_fields


@pytest.mark.parametrize("struct", [LeaseTerms, WorkReport, Lead, Want, LockOwners])
def test_every_field_that_the_code_reads_is_documented(struct: type[msgspec.Struct]) -> None:
    assert undocumented_fields(struct) == []
