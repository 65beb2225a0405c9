/**
 * Adds the connections of worker threads to the main thread's table of peers, which has a row with the state
 * of each connection to another member. Each thread broadcasts its rows once a second.
 */
import { BroadcastChannel, getEnvironmentData, setEnvironmentData, threadId } from 'node:worker_threads'
import type { Scope } from '#base/lib/scope.ts'
import type { Clock } from '#base/io/clock.ts'
import { waitForTick } from '#base/io/ticks.ts'
import { type PeerStatus, PeerTable } from '#cluster/net/peers.ts'

/**
 * The key of the channel's name in the environment data. A process may run two members, each with a table, and a
 * thread inherits the name from the member that starts it.
 */
const CHANNEL_KEY = 'drover.peers'
const REPORT_INTERVAL_MS = 1_000

interface Report {
  readonly threadId: number
  readonly rows: readonly PeerStatus[]
}

/** Creates the main thread's table of peers, which includes those of the worker threads until the scope closes. */
export function createProcessPeers(clock: Clock, scope: Scope): PeerTable {
  const peers = new PeerTable(clock)
  const name = `drover peers ${threadId}`
  setEnvironmentData(CHANNEL_KEY, name)

  const channel = new BroadcastChannel(name)
  channel.onmessage = (event) => {
    const report = (event as { readonly data: Report }).data
    peers.include(`thread ${report.threadId}`, report.rows)
  }

  channel.unref()
  scope.defer(() => channel.close())
  return peers
}

/** Creates a worker thread's table of peers, and reports it to the main thread until the scope closes. */
export function createThreadPeers(clock: Clock, scope: Scope): PeerTable {
  const peers = new PeerTable(clock)
  scope.spawn('report peers', async (signal) => {
    const channel = new BroadcastChannel(String(getEnvironmentData(CHANNEL_KEY)))
    try {
      // Send an empty report only after one with rows, to clear those rows in the main thread's table.
      let hadRows = false
      for (;;) {
        const rows = peers.list()
        if (hadRows || rows.length > 0) channel.postMessage({ threadId, rows } satisfies Report)
        hadRows = rows.length > 0
        await waitForTick(clock, REPORT_INTERVAL_MS, signal)
      }
    } finally {
      channel.postMessage({ threadId, rows: [] } satisfies Report)
      channel.close()
    }
  })
  return peers
}
