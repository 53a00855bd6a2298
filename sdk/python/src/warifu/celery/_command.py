"""A subcommand of `celery`.

Celery imports it at every start. A worker is therefore checked even if the application never imports Warifu.
"""

import click

from warifu.celery._task import WarifuTask


@click.command("warifu-consumers")
@click.pass_context
def consumers(context: click.Context, /, **_: object) -> None:
    """List the Warifu consumer and the name of each task."""
    app = context.obj.app
    app.loader.import_default_modules()
    for name, task in sorted(app.tasks.items()):
        if isinstance(task, WarifuTask):
            click.echo(f"{task.consumer_name}\t{name}")
