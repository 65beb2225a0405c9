/**
 * Starts anvil, the dev cluster's node, under a *watchdog*: a process that outlives `drover dev` long enough
 * to stop anvil. With `--datadir`, the watchdog first saves the chain, so that it survives a restart. The
 * cluster reaches anvil through a proxy, so that an outage can be simulated without losing the chain.
 */
import { existsSync, readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { Fault } from '#base/lib/fault.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Scope } from '#base/lib/scope.ts'
import { Channel, type NoMethods } from '#base/io/channel.ts'
import { findAnvil } from './anvil-binary.ts'
import { chainFiles } from './chain-files.ts'
import { DEV_ACCOUNTS, DEV_CHAIN_ID } from './genesis.ts'
import { call } from './json-rpc.ts'
import { startProxy } from './proxy.ts'
import { reservePort } from '#base/io/node/net/reserve-port.ts'
import { superviseChild } from '#service/runtime/lifecycle/supervisor.ts'
import type { WatchdogMethods } from './watchdog.ts'
import { replaceFile } from '#base/io/node/disk/small-file.ts'

/** Time for anvil to respond to its first request. */
const START_MS = 10_000
/** Time for the watchdog to save the chain and stop anvil. */
const STOP_MS = 30_000
const PROBE_EVERY_MS = 30
/**
 * The number of blocks in an epoch. anvil finalizes a block after two epochs, which limits how many blocks a
 * user can revert with `evm_revert`.
 */
const EPOCH_BLOCKS = 128
/** Time for anvil to finish the block that it is mining, and for the cluster to serve it. */
const MINING_GRACE_MS = 500

export interface Anvil {
  readonly http: string
  readonly webSocket: string
  /**
   * Triggers a reorg that replaces the newest `count` blocks. Undefined if the block time is not a whole
   * number of seconds, because anvil's mining interval could not be restored afterwards.
   */
  readonly replaceBlocks: ((count: number) => Promise<void>) | undefined
  /**
   * Closes the proxy's port and connections, and suspends anvil's process. To the cluster, this looks as if
   * the node has exited.
   */
  stop(): void
  /** Undoes `stop`. The chain continues from its last block. */
  start(): Promise<void>
  /** Makes the watchdog save the chain when anvil stops, so that the next start continues it. */
  enablePersistence(): void
}

/**
 * Starts anvil, waits until it responds, and loads the saved chain if there is one. anvil stops when `scope`
 * closes.
 *
 * @throws Fault dev/no-anvil, dev/client-failed, dev/chain-lost
 */
export async function startAnvil(
  options: {
    readonly dir: string
    readonly genesisFile: string
    /** The port at which the cluster and the user reach anvil. */
    readonly proxyPort: number
    readonly blockTimeMs: number
    readonly log: Logger
    readonly onExit: (reason: string) => Fault
  },
  scope: Scope,
): Promise<Anvil> {
  const blockSeconds = options.blockTimeMs / 1_000
  const files = chainFiles(options.dir)
  const port = await reservePort(scope)
  const proxyPort = options.proxyPort
  scope.signal.throwIfAborted()

  const http = `http://127.0.0.1:${port}`
  checkChainSaved(options.dir, files.unsaved)
  const argv = [
    fileURLToPath(new URL('./watchdog.ts', import.meta.url)),
    options.dir,
    http,
    findAnvil(),
    ...anvilFlags(options.genesisFile, port, blockSeconds),
  ]

  const child = superviseChild('anvil', argv, {
    log: options.log,
    restart: () => false,
    stopMs: STOP_MS,
    onExit: (reason) => options.onExit(`${reason}: ${lastLines(files.log)}`),
  })
  scope.defer(async () => {
    await child.stop()
    if (existsSync(files.unsaved))
      options.log.warn('anvil stopped without saving its chain', { log: files.log })
  })

  await child.ready
  await waitUntilResponsive(http, files.log, scope.signal)
  if (existsSync(files.state)) await call(http, 'anvil_loadState', [readFileSync(files.state, 'utf8')])

  const openProxy = () => startProxy(proxyPort, () => [port])
  let closeProxy = await openProxy()
  scope.defer(() => closeProxy())

  const watchdog = new Channel<NoMethods, WatchdogMethods>(child.mailbox)
  return {
    http: `http://127.0.0.1:${proxyPort}`,
    webSocket: `ws://127.0.0.1:${proxyPort}`,
    stop() {
      closeProxy()
      watchdog.notify('signal', 'SIGSTOP')
    },
    async start() {
      watchdog.notify('signal', 'SIGCONT')
      closeProxy = await openProxy()
    },
    replaceBlocks: blockSeconds % 1 === 0 ? (count) => replaceBlocks(http, count, blockSeconds) : undefined,
    enablePersistence: () => replaceFile(files.unsaved, ''),
  }
}

function anvilFlags(genesisFile: string, port: number, blockSeconds: number): string[] {
  return [
    // Limit the number of accounts, because anvil would also fund those that the genesis file does not contain.
    ['--accounts', String(DEV_ACCOUNTS.length)],
    ['--init', genesisFile],
    ['--port', String(port)],
    ['--chain-id', String(DEV_CHAIN_ID)],
    ['--block-time', String(blockSeconds)],
    ['--hardfork', 'osaka'],
    ['--no-request-size-limit'], // for reloading a saved chain and for large deployments
    ['--slots-in-an-epoch', String(EPOCH_BLOCKS)],
  ].flat()
}

async function replaceBlocks(http: string, count: number, blockSeconds: number): Promise<void> {
  // Pause mining, because anvil 1.7.1 fails if it mines a block during a reorg.
  await call(http, 'evm_setIntervalMining', [0])
  await new Promise((resolve) => setTimeout(resolve, MINING_GRACE_MS))

  try {
    await call(http, 'anvil_reorg', [count, []])
  } finally {
    await call(http, 'evm_setIntervalMining', [blockSeconds])
  }
}

/**
 * Rejects a data directory whose chain was not saved. anvil keeps its chain only in memory, and a new chain
 * would permanently conflict with the finalized blocks on the feed.
 */
function checkChainSaved(dir: string, unsavedFile: string): void {
  if (!existsSync(unsavedFile)) return
  throw new Fault(
    'dev/chain-lost',
    `anvil was killed before its chain in ${dir} was saved, so this cluster cannot continue: remove the directory to start a new chain, or choose another with --datadir`,
  )
}

async function waitUntilResponsive(http: string, logFile: string, signal: AbortSignal): Promise<void> {
  for (const end = performance.now() + START_MS; ; await sleep(PROBE_EVERY_MS, undefined, { signal })) {
    try {
      await call(http, 'eth_chainId', [])
      return
    } catch (cause) {
      if (performance.now() < end) continue
      const message = `anvil is not responding at ${http}: ${lastLines(logFile)}`
      throw new Fault('dev/client-failed', message, {}, { cause })
    }
  }
}

/** Quotes the end of anvil's log, because a temporary data directory is gone by the time the user reads the error. */
function lastLines(logFile: string): string {
  const lines = existsSync(logFile) ? readFileSync(logFile, 'utf8').trim().split('\n') : []
  return lines.slice(-3).join(' ') || 'no output from anvil'
}
