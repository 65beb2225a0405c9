/**
 * Finds and reports damage to the files of a feed host or a control store member, which may hold the only copy. The
 * process stays up even if it cannot open them, so that the cluster's status can name the cause.
 */
import { resolve } from 'node:path'
import { Fault, hasFaultCode } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { ProcessPort } from '#service/runtime/ports/port.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { pauseAfterPass } from '#service/repair/scrub-schedule.ts'

/** The pause after each read of a scrub, which limits it to about 1 MiB/s. */
const READ_PAUSE_MS = 250
/** The pause before damaged files are read again. */
const RETRY_MS = 5_000

interface Scrubbed {
  /** Reads and checks all files. @throws Fault */
  verify(pause: () => Promise<void>): Promise<void>
  /** Returns damage that other reads have found. */
  damage?(): Fault | undefined
  /** Starts to rewrite the files. */
  repair?(): void
}

/** Keeps the damage in one directory in the process's log and report. */
export class DamageMonitor {
  readonly #directory: string
  readonly #runtime: Runtime
  #scrubbed: Scrubbed | undefined
  #damage: Fault | undefined

  constructor(directory: string, port: ProcessPort, runtime: Runtime) {
    this.#directory = resolve(directory)
    this.#runtime = runtime
    port.reportParts.push(() => {
      this.#set(this.#scrubbed?.damage?.() ?? this.#damage)
      return this.#damage ? { damage: `${this.#directory}: ${this.#damage.message}` } : {}
    })
    void runtime.scope.failed.catch((error: unknown) => isDamage(error) && this.#set(error))
  }

  /**
   * Calls `open` until it finds no damage.
   *
   * @param repair runs after each failure, and returns true if the next attempt need not wait
   */
  async open<T>(open: () => Promise<T>, repair?: () => Promise<boolean>): Promise<T> {
    const { clock, scope } = this.#runtime
    for (;;) {
      try {
        const opened = await open()
        this.#set(undefined)
        return opened
      } catch (error) {
        if (!isDamage(error)) throw error
        this.#set(error)
      }
      await clock.sleep((await repair?.()) ? READ_PAUSE_MS : RETRY_MS, scope.signal)
    }
  }

  /** Verifies the files slowly and repeatedly, until the runtime's scope closes. */
  scrub(files: Scrubbed): void {
    const { clock, scope, log } = this.#runtime
    this.#scrubbed = files
    scope.spawn('scrub', async (signal) => {
      for (;;) {
        const startedMs = clock.nowMs()
        try {
          await files.verify(() => clock.sleep(READ_PAUSE_MS, signal))
          this.#set(undefined)
          log.recordJob?.('scrub', 'succeeded')
        } catch (error) {
          if (!(error instanceof Fault) || signal.aborted) throw error
          log.recordJob?.('scrub', isDamage(error) ? 'succeeded' : 'failed')
          if (isDamage(error)) {
            this.#set(error)
            files.repair?.()
          } else log.warn('cannot verify files; retrying', { error: error.message })
        }
        await clock.sleep(this.#damage ? RETRY_MS : pauseAfterPass(clock.nowMs() - startedMs), signal)
      }
    })
  }

  #set(damage: Fault | undefined): void {
    if (damage?.message === this.#damage?.message) return
    const { log } = this.#runtime
    const directory = this.#directory
    if (damage) log.error('files are damaged', { directory, code: damage.code, error: damage.message })
    else log.info('files are intact again', { directory })
    this.#damage = damage
  }
}

const DAMAGE_CODES = ['feed/damaged', 'control/damaged'] as const satisfies readonly FaultCode[]

function isDamage(error: unknown): error is Fault & { readonly code: (typeof DAMAGE_CODES)[number] } {
  return hasFaultCode(error, DAMAGE_CODES)
}
