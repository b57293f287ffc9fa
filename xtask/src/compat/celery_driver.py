"""Celery with priorities and chords, as both broker and result backend."""

import driver
from celery import Celery, chord, signals

STEP = 5

app = Celery("compat", broker=driver.URL, backend=driver.URL)
app.conf.update(
    task_acks_late=True,
    broker_transport_options={"visibility_timeout": 10, "queue_order_strategy": "priority"},
)
perform = app.task(name="perform")(driver.perform)


def submit(first: int) -> None:
    jobs = range(first, min(first + STEP, driver.JOBS))
    tasks = [perform.si(job).set(priority=job % 10) for job in jobs]
    if first % (4 * STEP) == 0 and len(tasks) > 1:
        chord(tasks[:-1])(tasks[-1])
    else:
        for task in tasks:
            task.apply_async()


def report_ready(**_: object) -> None:
    driver.report("ready")


def work() -> None:
    signals.worker_ready.connect(report_ready)
    app.worker_main(["worker", "--concurrency=2", f"--hostname=worker{driver.WORKER}@compat"])


if __name__ == "__main__":
    driver.main("celery", submit, work, STEP)
