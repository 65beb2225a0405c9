/**
 * Finds and reports damage to the files of a feed host or a control store member. These files may be the only
 * copy of their data. The process stays up even if it cannot open them, so that the cluster's status can name
 * the cause.
 */
import { resolve } from 'node:path'
import { Fault, hasFaultCode } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { ProcessPort } from '#service/runtime/ports/port.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { pauseAfterPass } from '#service/repair/scrub-schedule.ts'

/**
 * The pause after each read of a scrub, the slow verification of all files. A feed host reads 256 KiB at a
 * time, so this limits it to 256 KiB / 0.25 s = 1 MiB/s.
 */
const READ_PAUSE_MS = 250
/** The pause before damaged files are read again. */
const RETRY_MS = 5_000

/** A set of files that can be scrubbed, which means read in full to verify their checksums. */
interface Scrubbed {
  /** Reads and checks all files, and awaits `pause` after each read. @throws Fault */
  verify(pause: () => Promise<void>): Promise<void>
  /** Returns the damage that ordinary reads have found, if any. */
  damage?(): Fault | undefined
  /** Starts to rewrite the files. */
  repair?(): void
}

/**
 * Tracks the damage in one directory, logs each change, and adds the damage to the process's status report.
 */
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

    // Also report damage that makes the process fail.
    void runtime.scope.failed.catch((error: unknown) => {
      if (isDamage(error)) this.#set(error)
    })
  }

  /**
   * Calls `open` repeatedly until it succeeds without finding damage, and returns its result.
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

      const mayRetrySoon = await repair?.()
      await clock.sleep(mayRetrySoon ? READ_PAUSE_MS : RETRY_MS, scope.signal)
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

          // A scrub that finds damage has done its work, so only other faults count as a failed job.
          if (isDamage(error)) {
            log.recordJob?.('scrub', 'succeeded')
            this.#set(error)
            files.repair?.()
          } else {
            log.recordJob?.('scrub', 'failed')
            log.warn('cannot verify files; retrying', { error: error.message })
          }
        }

        await clock.sleep(this.#damage ? RETRY_MS : pauseAfterPass(clock.nowMs() - startedMs), signal)
      }
    })
  }

  /** Records the current damage, or that there is none, and logs it if it has changed. */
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
