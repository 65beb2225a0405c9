/**
 * Polls the head of one server, records when each block first appears, and checks that the head never moves
 * backwards.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { rpcCall } from '#test/support/json-rpc.ts'
import { scaled } from '#test/support/wait.ts'

const RESPONSE_TIMEOUT_MS = scaled(45_000)

export class HeadWatch {
  highest = -1
  /** The `performance.now()` at which each block, or a later one, was first served, by block number. */
  readonly seenAtMs: number[] = []
  readonly violations: string[] = []
  /** Number of requests without a valid response. */
  unanswered = 0
  readonly #name: string
  readonly #url: string
  readonly #everyMs: number
  #running = true
  readonly #done: Promise<void>

  constructor(name: string, url: string, everyMs: number) {
    this.#name = name
    this.#url = url
    this.#everyMs = everyMs
    this.#done = this.#run()
  }

  async stop(): Promise<void> {
    this.#running = false
    await this.#done
  }

  async #run(): Promise<void> {
    while (this.#running) {
      await sleep(this.#everyMs)
      try {
        const { result } = await rpcCall(
          this.#url,
          'eth_blockNumber',
          [],
          AbortSignal.timeout(RESPONSE_TIMEOUT_MS),
        )
        if (typeof result === 'string') this.#observe(Number(result))
        else this.unanswered++
      } catch {
        this.unanswered++
      }
    }
  }

  #observe(number: number): void {
    if (number < this.highest) this.violations.push(`${this.#name}: head ${number} after ${this.highest}`)
    for (let at = Math.max(this.highest, -1) + 1; at <= number; at++) this.seenAtMs[at] = performance.now()
    this.highest = Math.max(this.highest, number)
  }
}
