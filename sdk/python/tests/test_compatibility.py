"""The package against the released commit: code written for the release must keep working, apart from the listed breaks."""

import shutil

import griffe
import pytest
from harness import ROOT, SOURCE, extract_release, lines_of

PREFIX = "python: "


def breaks(old, new):
    """Returns the lines for deploy/release/breaks. Griffe reads the source, and imports nothing."""
    packages = [griffe.load("warifu", search_paths=[source], allow_inspection=False) for source in (old, new)]
    found = set()
    for change in griffe.find_breaking_changes(*packages):
        if change.obj.name != "__version__":
            named = change.new_value if isinstance(change.new_value, griffe.Parameter) else change.old_value
            parameter = f"({named.name})" if isinstance(named, griffe.Parameter) else ""
            found.add(f"{PREFIX}{change.obj.path}{parameter}: {change.kind.value}")
    return found


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    return extract_release(tmp_path_factory.mktemp("released"))


def test_released_api_has_only_the_listed_breaks(released):
    listed = {line for line in lines_of("deploy/release/breaks") if line.startswith(PREFIX)}
    assert breaks(released, ROOT / SOURCE) == listed, "see deploy/release/breaks"


@pytest.mark.parametrize(
    ("file", "old", "new", "broken"),
    [
        ("_client.py", "def do[", "def run[", "Client.do"),
        ("_client.py", "api_key:", "key:", "(api_key)"),
        ("inbox.py", "class Inbox", "class Box", "Inbox"),
        ("_wire.py", "def ", "def renamed_", None),
    ],
)
def test_comparison_finds_only_public_breaks(released, tmp_path, file, old, new, broken):
    shutil.copytree(released, tmp_path, dirs_exist_ok=True)
    changed = tmp_path / "warifu" / file
    assert old in changed.read_text()
    changed.write_text(changed.read_text().replace(old, new))
    found = breaks(released, tmp_path)
    assert any(broken in line for line in found) if broken else not found
