"""The package, as a user installs it."""

import shutil
import subprocess
import sys
import tomllib

import pytest
from harness import ENV, ROOT
from packaging.version import Version

PACKAGE = ROOT / "sdk/python"
PROGRAM = """
import importlib.metadata, importlib.resources, warifu, warifu.inbox, warifu.testing
client = warifu.Client()
print(importlib.metadata.version("warifu"), importlib.resources.files("warifu").joinpath("py.typed").is_file())
print([client.do(warifu.Event("installed", "{id}"), lambda _: n).value for n in (1, 2)])
"""


def test_sdk_has_few_dependencies():
    assert len(tomllib.loads((PACKAGE / "pyproject.toml").read_text())["project"]["dependencies"]) <= 2


def test_digest_module_needs_no_import_of_its_own():
    subprocess.run([sys.executable, "-c", "import warifu; warifu.digest.raw(b'')"], timeout=60, check=True)


@pytest.mark.slow
@pytest.mark.parametrize("source", ["wheel", "git URL"])
def test_installed_package_deduplicates_with_only_its_dependencies(source, server, event, tmp_path):
    def run(*command, **options):
        return subprocess.check_output(command, cwd=tmp_path, text=True, timeout=600, **options)

    if source == "wheel":
        run(sys.executable, "-m", "pip", "wheel", "--no-deps", PACKAGE)
        (requirement,) = tmp_path.glob("warifu-*-py3-none-any.whl")
    else:  # a copy, so that uncommitted changes count
        shutil.copytree(PACKAGE, tmp_path / "repository/sdk/python")
        for step in ["init"], ["add", "."], ["-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-m", "all"]:
            run("git", "-C", "repository", *step)
        requirement = f"git+{(tmp_path / 'repository').as_uri()}#subdirectory=sdk/python"
    run(sys.executable, "-m", "venv", "venv")
    run(tmp_path / "venv/bin/pip", "install", requirement)
    env = ENV | {"WARIFU_URL": server.url, "WARIFU_API_KEY": server.key}
    output = run(tmp_path / "venv/bin/python", "-I", "-c", PROGRAM.format(id=event.id), env=env)
    version = Version((ROOT / "VERSION").read_text())
    # The package has its version and py.typed, and the second delivery replays the first one's value.
    assert output.splitlines() == [f"{version} True", "[1, 1]"]
