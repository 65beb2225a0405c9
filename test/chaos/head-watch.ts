/** Polls the head of one server, and checks that it never moves backwards. */
import { setTimeout as sleep } from 'node:timers/promises'
import { rpcCall } from '#test/support/json-rpc.ts'
import { scaled } from '#test/support/wait.ts'

const RESPONSE_TIMEOUT_MS = scaled(45_000)

export class HeadWatch {
  highest = -1
  readonly violations: string[] = []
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

  reset(): void {
    this.highest = -1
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
      } catch {
        // the server is down
      }
    }
  }

  #observe(number: number): void {
    if (number < this.highest) this.violations.push(`${this.#name}: head ${number} after ${this.highest}`)
    this.highest = Math.max(this.highest, number)
  }
}
