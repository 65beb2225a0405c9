/** Starts the checks of a store's state root in its applier thread, which starts a further thread for each. */
import { MessageChannel } from 'node:worker_threads'
import { crc32 } from 'node:zlib'
import { Channel, type NoMethods } from '#base/io/channel.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import {
  type Hasher,
  type RootCheckDeps,
  runRootChecks,
  WEEK_MS,
} from '#replica/state-sync/repair/root-check.ts'
import { openThread } from '#service/runtime/threads/worker.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { Store } from '#store/store.ts'
import { clearAccusation, readAccusation } from './accusation.ts'
import type { RootCheckMethods, RootCheckThreadData } from './workers/root-check.ts'

const POLL_INTERVAL_MS = 50

type Settings = RootCheckThreadData['options'] & { readonly id: string; readonly isLocalStore?: true }

interface Deps extends Omit<RootCheckDeps, 'openHasher' | 'accusation' | 'hold'> {
  readonly store: Store
  readonly sharedStatus: SharedStatus
  readonly isDiskLow: () => boolean
}

/**
 * Runs the root checks until the scope closes. Call it before the applier starts, which would prune the state that
 * an interrupted check needs.
 *
 * @returns a function that reports whether a check is running, during which the store must keep its base snapshot
 */
export function startRootChecks(options: Settings, deps: Deps, scope: Scope): () => boolean {
  const { store, sharedStatus, clock, isDiskLow } = deps
  const { dataPath } = options

  // Let the state history be pruned while the disk is low, even if that costs the check.
  let isRunning = false
  const hold = (number: number | undefined): void => {
    isRunning = number !== undefined
    sharedStatus.setCheckedFrom(isRunning && !isDiskLow() ? number : undefined)
  }
  const accusation = { read: () => readAccusation(dataPath), clear: () => clearAccusation(dataPath) }

  scope.spawn('check the state root', async (signal) => {
    while (store.identity() === undefined) await clock.sleep(POLL_INTERVAL_MS, signal)
    await runRootChecks(
      { weekOffsetMs: crc32(options.id) % WEEK_MS, isLocalStore: options.isLocalStore },
      { ...deps, hold, accusation, openHasher: () => openHasher(options) },
      signal,
    )
  })
  return () => isRunning
}

function openHasher(options: Settings): Hasher {
  const { port1, port2 } = new MessageChannel()
  const thread = openThread({
    name: 'root-check',
    entry: new URL('./workers/root-check.ts', import.meta.url),
    data: { options, port: port2 } satisfies RootCheckThreadData,
    transfer: [port2],
  })
  const channel = new Channel<NoMethods, RootCheckMethods>(createMailbox(port1))
  void thread.stopped.catch((error) => channel.close(error))

  return {
    // Report any error as a Fault, because a failed check must not end the replica.
    step: (pass) =>
      channel.request('step', pass).catch((cause) => {
        throw new Fault('thread/failed', `thread root-check failed: ${messageOf(cause)}`, {}, { cause })
      }),
    async close() {
      thread.stop()
      await thread.exited
      port1.close()
    },
  }
}
