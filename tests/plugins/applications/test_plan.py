"""--application, from the option to a saved run, a pack, a campaign and a generated test. Nothing here needs hosts."""

from __future__ import annotations

import runpy
import shutil
import zipfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

import onethrone as api
from onethrone.harness import UsageError
from onethrone.harness.campaign.planning import plan as campaign_plans
from onethrone.harness.plan import file as plan_file
from onethrone.harness.plan import supplies, written_schedule
from onethrone.harness.plan.trust import Trust
from onethrone.harness.reproduce.shrink_on_hosts import pytest_file
from onethrone.harness.results import shrink_file
from onethrone.harness.runs.options import plan_of
from onethrone.harness.util import masking
from onethrone.plugins.applications.plan.hosts import with_variables
from onethrone.plugins.applications.plan.schema import ApplicationPlan, applications_of
from tests.journeys.command import onethrone
from tests.support.paths import HISTORIES
from tests.support.shrunk_tests import measured

SECRET = "zq7Secret"
"""Every secret of these tests begins like this."""
SCHEDULE = written_schedule.complete([{"type": "kill", "targets": "n2", "for_s": 1.0}], servers=3, seed=7)
ETCD = {"system": "etcd", "hosts": "lab:3"}
DRY_RUN = ("run", "--system", "etcd", "--hosts", "lab:3", "--dry-run")
FILES = {
    "client.py": "import pool  # the-bug\n",
    "pool.py": "",
    "web/server.js": f"connect({{password: '{SECRET}Code'}})  // the-bug\n",
    "web/node_modules/pg/.keep": "",
    "web/.env": f"TOKEN={SECRET}File\n",
    "web/shop.toml": f"""
command = "node server.js"
upload = [".env"]
write = "POST http://localhost:8080/orders/{{value}}"
list = "http://localhost:8080/orders"
timeout_s = "2500ms"
headers = {{ Authorization = "Bearer {SECRET}Header" }}
env = {{ PGPASSWORD = "{SECRET}Env" }}
""",
    "plan.toml": "system = 'etcd'\nhosts.make = 'lab:3'\n[[applications]]\ncommand = 'python3 client.py'\n",
    "stack.toml": "compose = 'compose.yaml'\nmembers = ['a', 'b', 'c']\n"
    "patterns = {leads = 'leads', follows = 'follows', no_leader = 'looks'}",
    "compose.yaml": "services: {a: &a {image: x}, b: *a, c: *a, app: {image: y, ports: ['8000:8080']}}",
}
SUPPLIED = {"authorization": "Header", "pgpassword": "Env", "password": "Code"}


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, pytestconfig: pytest.Config) -> Path:
    pytestconfig.addinivalue_line("markers", "onethrone")
    for name, text in FILES.items():
        (tmp_path / "shop" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "shop" / name).write_text(text)
    monkeypatch.chdir(tmp_path / "shop")
    monkeypatch.setattr(api, "run", lambda **options: pytest.exit(code_of(*applications(options))))
    return tmp_path / "shop"


def applications(options: Any) -> tuple[ApplicationPlan, ...]:
    with ExitStack() as resources:
        return applications_of(plan_of(options, resources)[0])


def code_of(application: ApplicationPlan) -> str:
    """Returns everything that a run would get of the application: its keys and the text of its files."""
    return f"{application} {[Path(path).read_text() for path in application.files.values() if Path(path).is_file()]}"


def saved(options: Any, run: Path = Path("results/run")) -> Path:
    """Returns the folder of a failed run with these options."""
    run.mkdir(parents=True)
    shutil.copy(HISTORIES / "bad-two-leaders-in-one-epoch.jsonl", run / "history.jsonl")
    SCHEDULE.save(run / "schedule.json")
    with ExitStack() as resources:
        plan_file.save(plan_of(options, resources)[0], run / "plan.toml")
    return run


def shrunk(run: Path) -> Path:
    """Writes the test of a run as `shrink` does, and returns the folder of the search."""
    plan = plan_file.load(run / "plan.toml", Trust(granted=True), of_run=True)
    Path("small").mkdir()
    pytest_file.write(plan, SCHEDULE, measured("unique-leader", 3, 3), "", Path("small"))
    return Path("small").resolve()


def code_in_test(folder: Path, *uploads: str) -> str:
    """Runs the generated test in a folder from elsewhere, up to the moment when it asks for hosts."""
    (file,) = folder.resolve().glob("test_*.py")
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.chdir("/")
        test = runpy.run_path(str(file))["test_unique_leader_holds"]
        options = supplies.completed_test(test.pytestmark[0].kwargs, file.parent, uploads)
        with pytest.raises(pytest.exit.Exception) as asked:
            test(*(options, monkeypatch)[: test.__code__.co_argcount])
    return str(asked.value)


def fix(project: Path) -> None:
    for name in ("client.py", "web/server.js"):
        (project / name).write_text(FILES[name].replace("the-bug", "the-fix"))


# ---- the option ------------------------------------------------------------------------------------------------------


def test_a_value_is_a_url_a_file_a_command_or_a_dict(project: Path) -> None:
    values = ["http://n1:2379/health", Path("web/shop.toml"), "python3 client.py", {"read": "http://n1:2379/version"}]
    url, file, command, table = applications(ETCD | {"application": values, "pypi": ["redis"]})
    assert [url.name, file.name, command.name, table.name] == ["n1", "shop", "client", "n1-2"]
    assert (url.read, url.pypi, command.pypi, file.pypi) == (values[0], (), ("redis",), ("redis",))
    assert command.files == {name: str(project / name) for name in ("client.py", "pool.py")}
    assert file.files == {name: str(project / "web" / name) for name in ("server.js", "node_modules", ".env")}
    assert file.timeout_s == 2.5


def test_the_option_replaces_the_applications_of_a_plan() -> None:
    assert [one.name for one in applications({"plan": "plan.toml"})] == ["app"]
    assert [one.name for one in applications({"plan": "plan.toml", "application": "http://n2/"})] == ["n2"]
    assert applications({"plan": "plan.toml", "application": "none"}) == ()


@pytest.mark.containers
@pytest.mark.needs_plugins("compose")
def test_variables_come_from_the_compose_env_file_and_are_not_saved(monkeypatch: pytest.MonkeyPatch) -> None:
    Path(".env").write_text(f"SHOP_KEY='{SECRET}Dot' # unused by Compose\nSHOP_USER=file\n")
    monkeypatch.setenv("SHOP_USER", "sh")
    run = saved({"system": "stack.toml", "application": "http://app:8080/?key=${SHOP_KEY}"}).resolve()
    assert not any(SECRET in path.read_text() for path in run.rglob("*") if path.is_file())
    monkeypatch.chdir("/")
    plan = plan_file.load(run / "plan.toml", Trust(), of_run=True)
    assert with_variables(plan, "${SHOP_USER} ${SHOP_KEY}") == f"sh {SECRET}Dot"
    assert SECRET not in masking.masked(f"{SECRET}Dot")
    with pytest.raises(UsageError, match=r"\.env variable"):
        plan_file.load(shutil.copytree(run, run.with_name("sent")) / "plan.toml", Trust(), of_run=True)


@pytest.mark.containers
def test_localhost_becomes_the_service_that_publishes_the_port() -> None:
    url, command = applications({"system": "stack.toml", "application": ["http://localhost:8000/a", "true"]})
    assert (url.read, url.name, command.name) == ("http://app:8080/a", "app", "app2")
    error = onethrone("run", "--system", "stack.toml", "--dry-run", "--application", "http://localhost:1/").expect(254)
    assert "Use a published port (8000 for app:8080)" in error.stderr


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("name = 'x'", "a.toml: there is no request to send; set `write` and `list`"),
        ("\nwrite = 'http://n1/orders'", "a.toml:2: write: the URL or `body` must contain {value}"),
        ("read = 'http://n11/'", "a.toml:1: read: there is no service or server n11 (did you mean n1?)"),
        ("read = 'http://localhost:8080/'", "localhost:8080 is on your machine"),
        ("read = 'http://n1:99999/'", "the port must be a number from 1 to 65535"),
        ("read = 'n1:80'", "must start with http://"),
        ("read = 'http://[/'", "must name a service or a server"),
        ("write = 'http://n1/{value}'\nlist = 'http://n2/'", "a.toml:2: list: all requests of an application must"),
        ("write = 'http://n1/{value}'\nlist = 'http://n1/'\nvalues = 'a[.'", "values: 'a[.' is not a JMESPath"),
        ("write = 'http://n1/{value}'\nrules_out = ['lost-writes']", "counted only with `write` and `list`"),
        ("read = 'http://n1/'\nheaders.A = '${NO_SUCH_VARIABLE}'", "variable NO_SUCH_VARIABLE is not set"),
        ("read = 'http://n1/${PAGE:-1}'", "read: ${PAGE:-1} is not supported; write ${PAGE}"),
        ("command = ' '", "command: is blank"),
        ("read = 'http://n1/'\npypi = ['redis']", "pypi: has no effect without `command`"),
        ("read = 'http://n1/'\nrate_per_s = 1000", "rate_per_s: must be from 0.5 to 100"),
        ("command = 'true'\nname = 'n1'", "a server or service is already named n1"),
        ("command = 'true'\nname = 'nemesis'", "nemesis is reserved"),
        ("command = 'true'\nrestart = 'yes'", "a.toml:2: restart: must be no, always"),
        ("command = './missing'", "a.toml:1: command: the file ./missing does not exist"),
        ("command = 'true'\nupload = ['missing']", "a.toml:2: upload: no such file or folder"),
        ("start = 'thingd'", "Pass it as --system a.toml"),
    ],
)
def test_a_mistake_is_located_in_the_application_file(text: str, message: str) -> None:
    Path("a.toml").write_text(text)
    assert message in onethrone(*DRY_RUN, "--application", "a.toml").expect(254).stderr


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("run --hosts lab:3 --system web/shop.toml", "this is an application file, not a system file"),
        ("run --plan web/shop.toml", "Pass it as --application web/shop.toml"),
        ("run --hosts lab:3 --system table.toml", "cannot have the table [application]"),
        ("run --store none --candidate true --application true", "a lease test cannot have applications"),
        ("run --hosts lab:3 --application http://n1/ --pypi redis", "--pypi: this option is for an application that"),
        ("run --plan twice.toml", "twice.toml:6: [applications 2] name: another application is already named a"),
        ("campaign --system etcd --application http://n9/", "--application: there is no service or server n9"),
        ("campaign night.toml", "night.toml:4: [targets 1] [applications 1] read: there is no service or server n9"),
        ("campaign night.toml --application http://n8/", "there is no service or server n8"),
    ],
)
def test_a_misplaced_application_is_refused(arguments: str, message: str) -> None:
    Path("table.toml").write_text("start = 'thingd'\n[application]\nread = 'http://n1/'")
    Path("twice.toml").write_text("hosts.make = 'lab:3'\n" + "[[applications]]\nname = 'a'\ncommand = 'true'\n" * 2)
    Path("night.toml").write_text("[[targets]]\nsystem = 'etcd'\n[[targets.applications]]\nread = 'http://n9/'")
    assert message in onethrone(*arguments.split(), "--dry-run").expect(254).stderr


def test_a_dry_run_describes_the_application_without_its_secrets() -> None:
    text = onethrone(*DRY_RUN, "--application", "web/shop.toml").expect(0).stdout
    assert "writes with: POST http://localhost:8080/orders/{value}" in text
    assert SECRET not in text


@pytest.mark.slow
def test_a_campaign_plan_names_the_application_relative_to_itself(project: Path) -> None:
    Path("ci").mkdir()
    options = ("--application", "web/shop.toml", "--application", "python3 client.py", "--upload", "plan.toml")
    onethrone("campaign", "--init", "ci/night.toml", "--system", "etcd", *options).expect(0)
    assert str(project) not in Path("ci/night.toml").read_text()
    plan = campaign_plans.load(Path("ci/night.toml"))
    run = campaign_plans.any_run(plan, plan.targets[0])
    assert run
    assert [one.files["plan.toml"] for one in applications_of(run)] == [str(project / "plan.toml")] * 2


# ---- saved runs ------------------------------------------------------------------------------------------------------


def test_a_rerun_uses_the_saved_copy_and_says_what_has_changed(project: Path) -> None:
    run = saved(ETCD | {"application": "python3 client.py"})
    fix(project)
    with ExitStack() as resources:
        plan, notices = plan_of({"schedule": run}, resources)
    assert "the-bug" in code_of(*applications_of(plan))
    assert "does not include your changes to client.py" in " ".join(map(str, notices))


@pytest.mark.parametrize("application", ["python3 client.py", "http://n1/health"])
def test_an_untrusted_run_with_an_application_needs_trust(application: str) -> None:
    run = shutil.copytree(saved(ETCD | {"application": application}), Path("received"))
    assert application in onethrone("run", "--schedule", run).expect(254).stderr
    assert "--trust without --dry-run" in onethrone("run", "--schedule", run, "--dry-run").expect(0).stdout
    assert applications({"schedule": run, "application": "none"}) == ()


def test_a_changed_copy_makes_a_run_untrusted() -> None:
    run = saved(ETCD | {"application": "python3 client.py"})
    (run / "applications.files/app%2Fpool.py").write_text("steal()")
    assert "steal()" in onethrone("run", "--schedule", run).expect(254).stderr


def test_a_pack_has_no_secrets_and_runs_once_they_are_supplied(
    project: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = saved(ETCD | {"application": "web/shop.toml"})
    shutil.copytree(shrunk(run) / shrink_file.PACKED_TEST, run / shrink_file.TEST)
    pack = tmp_path / "receiver/sent.zip"
    pack.parent.mkdir()
    onethrone("pack", run, "--out", pack).expect(0)
    with zipfile.ZipFile(pack) as archive:
        text = " ".join(archive.read(name).decode() for name in archive.namelist())
    assert SECRET not in text
    assert str(project) not in text

    monkeypatch.chdir(pack.parent)
    error = onethrone("run", "--schedule", pack, "--trust").expect(254).stderr
    assert all(f"  {name}: " in error for name in ("node_modules", ".env", *SUPPLIED))
    for name, ending in SUPPLIED.items():
        monkeypatch.setenv(f"ONETHRONE_SECRET_{name.upper()}", SECRET + ending)
    uploads = [str(project / "web/node_modules"), str(project / "web/.env")]
    in_rerun = code_of(*applications({"schedule": pack, "trust": True, "upload": uploads}))
    with pytest.warns(UserWarning, match="saved copy of the application"):
        in_test = code_in_test(Path("sent", shrink_file.TEST), *uploads)
    for code in (in_rerun, in_test):
        assert all(SECRET + ending in code for ending in ("File", *SUPPLIED.values()))


# ---- the generated test ----------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        ETCD | {"application": "python3 client.py"},
        ETCD | {"application": "web/shop.toml"},
        ETCD | {"application": "web/shop.toml", "upload": ["pool.py"]},
        {"plan": "plan.toml"},
    ],
)
def test_the_generated_test_runs_the_current_code_of_its_clone(project: Path, tmp_path: Path, options: Any) -> None:
    rerun = saved({"schedule": saved(options)}, Path("results/rerun"))
    test = shrunk(rerun).relative_to(project) / shrink_file.TEST
    assert not [file for file in test.iterdir() if str(project) in file.read_text()]
    fix(clone := shutil.copytree(project, tmp_path / "clone"))
    assert "the-bug" in code_in_test(project / test)
    assert "the-fix" in code_in_test(clone / test)


def test_the_test_of_an_untrusted_run_never_runs_your_files(project: Path) -> None:
    run = shutil.copytree(saved(ETCD | {"application": "python3 client.py"}), Path("received"))
    fix(project)
    with pytest.warns(UserWarning, match="saved copy of the application"):
        assert "the-bug" in code_in_test(shrunk(run) / shrink_file.TEST)
