/**
 * Records when the frame of each block is first complete on the feed. The recorder reads the feed over its
 * own connection and survives broker restarts.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { RecordLog } from '#io/record-log/record-log.ts'
import { decodeRecord } from '#feed/codec/record.ts'

const REOPEN_MS = 200

export class FeedTimes {
  /** The `performance.now()` at which each frame was complete, by block hash. */
  readonly completeAtMs = new Map<string, number>()
  readonly #stop = new AbortController()
  readonly #done: Promise<void>

  constructor(open: () => Promise<RecordLog>) {
    this.#done = this.#run(open)
  }

  async stop(): Promise<void> {
    this.#stop.abort()
    await this.#done
  }

  async #run(open: () => Promise<RecordLog>): Promise<void> {
    const { signal } = this.#stop
    let next = 0
    while (!signal.aborted) {
      let log: RecordLog | undefined
      try {
        log = await open()
        for await (const records of log.tail(next, signal)) {
          const nowMs = performance.now()
          for (const { position, bytes } of records) {
            next = position + 1
            const { body } = decodeRecord(bytes)
            if (body.kind !== 'framePart' || body.index < body.count - 1) continue
            if (!this.completeAtMs.has(body.block.hash)) this.completeAtMs.set(body.block.hash, nowMs)
          }
        }
      } catch {
        await sleep(REOPEN_MS) // the broker is down
      } finally {
        await log?.close().catch(() => {})
      }
    }
  }
}
