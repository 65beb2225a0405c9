/**
 * Starts anvil, the dev cluster's execution client, under a keeper process. With a data folder its chain
 * survives a restart.
 */
import { existsSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { Fault, messageOf } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import type { Scope } from '#lib/scope.ts'
import { findAnvil } from './anvil-binary.ts'
import { DEV_ACCOUNTS, DEV_CHAIN_ID } from './genesis.ts'
import { call } from './json-rpc.ts'
import { type Child, superviseChild } from './supervisor.ts'

/** Time from the start of anvil to its first answer. */
const START_MS = 10_000
const PROBE_EVERY_MS = 30
/** anvil calls a block final after two epochs. Its user can go back by fewer blocks (`evm_revert`). */
const EPOCH_BLOCKS = 128
/** For the block that anvil is making. */
const REST_MS = 50

export interface Anvil {
  readonly http: string
  readonly webSocket: string
  /**
   * Replaces the newest blocks. Undefined if the block time is not a whole number of seconds, because anvil's
   * interval could not be restored.
   */
  readonly replaceBlocks: ((count: number) => Promise<void>) | undefined
  /**
   * Call this once the cluster depends on the chain. Returns a function that saves the chain to the data
   * folder, so that the next start continues it.
   */
  keep(): () => Promise<void>
}

/** @throws Fault dev/no-anvil, dev/client-failed, dev/chain-lost */
export async function startAnvil(
  options: {
    readonly dir: string
    readonly genesisFile: string
    readonly port: number
    readonly blockTimeMs: number
    readonly log: Logger
    readonly onExit: (reason: string) => Fault
  },
  scope: Scope,
): Promise<Anvil> {
  const blockSeconds = options.blockTimeMs / 1_000
  const stateFile = join(options.dir, 'anvil-state.hex')
  const unsavedFile = join(options.dir, 'anvil-unsaved')
  refuseLostChain(options.dir, unsavedFile)
  const logFile = join(options.dir, 'anvil.log')
  const argv = [
    fileURLToPath(new URL('./keeper.ts', import.meta.url)),
    logFile,
    findAnvil(),
    // Otherwise anvil would fund accounts that the genesis file does not contain.
    ...['--accounts', String(DEV_ACCOUNTS.length)],
    ...['--init', options.genesisFile, '--port', String(options.port), '--chain-id', String(DEV_CHAIN_ID)],
    ...[
      '--block-time',
      String(blockSeconds),
      '--hardfork',
      'osaka',
      '--no-request-size-limit', // for reloading a saved chain and for large deployments
      '--slots-in-an-epoch',
      String(EPOCH_BLOCKS),
    ],
  ]
  const child = superviseChild('anvil', argv, {
    log: options.log,
    restart: () => false,
    onExit: options.onExit,
  })
  scope.defer(() => child.stop())
  const http = `http://127.0.0.1:${options.port}`
  await answers(http, child, logFile)
  if (existsSync(stateFile)) await call(http, 'anvil_loadState', [readFileSync(stateFile, 'utf8')])
  return {
    http,
    webSocket: `ws://127.0.0.1:${options.port}`,
    replaceBlocks: blockSeconds % 1 === 0 ? (count) => replaceBlocks(http, count, blockSeconds) : undefined,
    keep() {
      writeFileSync(unsavedFile, '')
      return async () => {
        try {
          const state = String(await call(http, 'anvil_dumpState', [true]))
          writeFileSync(`${stateFile}.new`, state)
          renameSync(`${stateFile}.new`, stateFile)
          rmSync(unsavedFile)
        } catch (error) {
          options.log.warn('the chain of anvil was not saved', { error: messageOf(error) })
        }
      }
    },
  }
}

async function replaceBlocks(http: string, count: number, blockSeconds: number): Promise<void> {
  // anvil 1.7.1 fails if it mines a block during a reorganisation.
  await call(http, 'evm_setIntervalMining', [0])
  await new Promise((resolve) => setTimeout(resolve, REST_MS))
  try {
    await call(http, 'anvil_reorg', [count, []])
  } finally {
    await call(http, 'evm_setIntervalMining', [blockSeconds])
  }
}

/**
 * anvil keeps its chain only in memory. If the chain was not saved, a new one would contradict final blocks
 * on the feed for ever.
 */
function refuseLostChain(dir: string, unsavedFile: string): void {
  if (!existsSync(unsavedFile)) return
  throw new Fault(
    'dev/chain-lost',
    `the last drover dev on ${dir} was killed before it saved anvil's chain, so its cluster cannot continue: remove the folder to start anew, or choose another one with --datadir`,
  )
}

async function answers(http: string, child: Child, logFile: string): Promise<void> {
  let ended: unknown
  child.ready.catch((error: unknown) => (ended = error))
  for (const end = performance.now() + START_MS; ; ) {
    try {
      await call(http, 'eth_chainId', [])
      return
    } catch (cause) {
      if (ended === undefined && performance.now() < end) {
        await new Promise((resolve) => setTimeout(resolve, PROBE_EVERY_MS))
        continue
      }
      const said = existsSync(logFile)
        ? readFileSync(logFile, 'utf8').trim().split('\n').slice(-3).join(' ')
        : ''
      throw new Fault(
        'dev/client-failed',
        `anvil does not answer at ${http}: ${said || 'it wrote nothing'}`,
        {},
        { cause },
      )
    }
  }
}
