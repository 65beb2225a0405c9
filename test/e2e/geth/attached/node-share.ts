/**
 * Checks the share of reads served without the node against a proxy on the node's socket. Each read of the load
 * carries an address of its own, so the proxy sees whether it reached the node in any form: as it is, as a proof or
 * as a prestate trace, from one master or from both.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ClusterStatus } from '#cluster/status/contract.ts'

import type { AttachedCluster } from '#test/support/attached-cluster.ts'
import { type JsonRpcResponse, post, result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'

const ROUNDS = 8
const ERROR_MAX = 0.01
const WAIT_MS = 30_000
/** The dashboard covers at least this much of the last minute. */
const WINDOW_MS = 50_000
/** The proxy delays calls whose address begins with this, for longer than a gateway waits before it hedges. */
const SLOW = '0x510e510e'
const SLOW_MS = 400

export interface SocketProxy {
  readonly path: string
  /** Starts recording, and returns a function that ends it and returns the text that was sent to the node, with a NUL between connections. */
  record(): () => string
  close(): void
}

/** Starts a proxy in front of a node's IPC socket. */
export async function startSocketProxy(socket: string): Promise<SocketProxy> {
  let recorded: Map<object, string> | undefined
  const relay = async (caller: Socket): Promise<void> => {
    const node = connect(socket).on('error', () => caller.destroy())
    node.pipe(caller.on('error', () => node.destroy()))
    try {
      for await (const chunk of caller) {
        recorded?.set(caller, (recorded.get(caller) ?? '') + chunk)
        if (chunk.includes(SLOW)) await sleep(SLOW_MS)
        node.write(chunk)
      }
    } catch {} // a master was killed
    node.destroy()
  }
  const server = createServer((caller) => void relay(caller))
  const path = `${socket}.proxy`
  await once(server.listen(path), 'listening')
  return {
    path,
    record() {
      const texts = (recorded = new Map())
      return () => ((recorded = undefined), [...texts.values()].join('\0'))
    },
    close: () => void server.close(),
  }
}

/**
 * Sends a mixed load, and compares the metrics and the dashboard with the proxy. The cluster must have just
 * started, with `--state on-demand`.
 *
 * @returns a summary
 */
export async function assertNodeShare(cluster: AttachedCluster, proxy: SocketProxy): Promise<string> {
  const { url } = cluster
  const startMs = performance.now()
  const head = (await result(url, 'eth_blockNumber')) as string
  const before = await countedReads(url)
  const endRecording = proxy.record()
  const addresses: string[] = []
  const address = (prefix = '0xadd4add4'): string => {
    addresses.push(prefix + String(addresses.length).padStart(32, '0'))
    return addresses.at(-1) as string
  }
  let reads = 0
  const send = async (body: Call | Call[]): Promise<void> => {
    for (const { error } of [await respond(url, body)].flat())
      assert.equal(error, undefined, JSON.stringify(body))
    reads += [body].flat().length
  }
  const logsAt = (block: string) =>
    call('eth_getLogs', { fromBlock: block, toBlock: block, address: address() })
  for (let round = 0; round < ROUNDS; round++) {
    const repeated = logsAt(head)
    for (let i = 0; i < 6; i++) await send(repeated)
    await Promise.all([
      send(call('eth_blockNumber')),
      send(Array.from({ length: 8 }, () => logsAt(head))),
      send([call('eth_chainId'), logsAt(head), logsAt('0x2'), call('eth_getBalance', address(), 'latest')]),
      send(Array<Call>(5).fill(logsAt('0x3'))), // coalesced
      send(call('eth_getTransactionCount', address(), 'pending')), // goes to every master
      send(call('eth_getProof', address(round < 2 ? SLOW : undefined), [], 'latest')),
      send(call('debug_traceCall', { to: address() }, 'latest', { tracer: 'callTracer' })), // the replica fetches
      respond(url, call('eth_sendRawTransaction', '0x00')),
    ])
  }
  const seen = endRecording()
  const reached = addresses.filter((each) => seen.includes(each)).length
  const after = await countedReads(url)
  const summary = `${reached} of ${reads} reads reached the node, and the gateway counted ${after.node - before.node}`
  assert.equal(after.all - before.all, reads)
  assert.ok(
    reached >= 5 * ROUNDS && Math.abs(after.node - before.node - reached) <= ERROR_MAX * reads,
    summary,
  )

  const isInWindow = (): boolean => performance.now() - startMs < WINDOW_MS
  const shown = await waitFor('the dashboard to count all reads', WAIT_MS, async () => {
    const status = (await (await fetch(`${cluster.dashboardUrl}/status.json`)).json()) as ClusterStatus
    return status.reads?.total === after.all || !isInWindow() ? status.reads : undefined
  })
  const expected = 1 - (before.node + reached) / after.all
  if (shown?.total !== after.all)
    return `${summary}; the load took too long to compare the dashboard's last minute`
  assert.ok(
    Math.abs((shown.withoutNode ?? 0) - expected) <= ERROR_MAX,
    `${shown.withoutNode} is not ${expected}`,
  )
  return `${summary}; the dashboard shows ${shown.withoutNode} for ${expected}`
}

type Call = ReturnType<typeof call>

function call(method: string, ...params: unknown[]) {
  return { jsonrpc: '2.0', id: 1, method, params }
}

async function respond(url: string, body: Call | Call[]): Promise<JsonRpcResponse | JsonRpcResponse[]> {
  return (await (await post(url, body)).json()) as JsonRpcResponse | JsonRpcResponse[]
}

/** Reads from the metrics how many reads the gateway has served, and how many of those needed the node. */
async function countedReads(url: string): Promise<{ all: number; node: number }> {
  const counts = { all: 0, node: 0 }
  for (const line of (await (await fetch(`${url}/metrics`)).text()).split('\n')) {
    const [series = '', text] = line.split(' ')
    const value = Number(text)
    const isUnserved = /^drover_gateway_call_errors_total\{.*code="-3(2005|2002|2603)"/.test(series)
    if (series.includes('_send') || !(isUnserved || series.startsWith('drover_gateway_calls_total{')))
      continue
    counts.all += isUnserved ? -value : value
    if (series.includes('source="node"')) counts.node += isUnserved ? -value : value
  }
  return counts
}
