/**
 * Merges the usage reports of a gateway's workers in its main thread, because the coordinator takes one sequence of
 * reports from each gateway (`group-limits.ts`). It has no timer: the workers' reports drive it.
 */
import type { Clock } from '#base/io/clock.ts'
import { mergeReports, REPORT_INTERVAL_MS, type UsageReport } from './group-limits.ts'

/** The shortest time between two merged reports. It lets every report of a sole worker pass at once. */
const INTERVAL_MS_MIN = 0.8 * REPORT_INTERVAL_MS

/** Collects the workers' reports, and sends one for the whole gateway. */
export class UsageRelay {
  readonly #clock: Clock
  readonly #send: (report: UsageReport) => void
  /** The WebSockets that each worker has reported last. */
  readonly #sockets = new Map<object, UsageReport['sockets']>()
  #unsent: UsageReport[] = []
  #sentMs = -Infinity

  constructor(clock: Clock, send: (report: UsageReport) => void) {
    this.#clock = clock
    this.#send = send
  }

  add(worker: object, report: UsageReport): void {
    this.#sockets.set(worker, report.sockets)
    const nowMs = this.#clock.nowMs()
    if (nowMs < this.#sentMs + INTERVAL_MS_MIN) return void this.#unsent.push(report)

    const merged = mergeReports(report, this.#unsent, [...this.#sockets.values()].flat())
    this.#unsent = []
    this.#sentMs = nowMs
    this.#send({ ...merged, sentMs: nowMs })
  }

  /** Forgets the WebSockets of a worker that has exited. */
  remove(worker: object): void {
    this.#sockets.delete(worker)
  }
}
