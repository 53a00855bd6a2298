"""pytest loads this module through the package's entry point."""

from collections.abc import Iterator

import pytest

from warifu.testing import FakeWarifu


@pytest.fixture
def warifu_fake() -> Iterator[FakeWarifu]:
    """Makes every Warifu client claim in memory, starting with no events."""
    with FakeWarifu() as fake:
        yield fake
