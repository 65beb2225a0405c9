/** Inspects the members of a running cluster, before and after a power cut. */
import assert from 'node:assert/strict'
import { globSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { get } from '#test/chaos/availability/cluster.ts'
import { holder, HOLDERS, TOKEN } from '#test/chaos/hosts/chain.ts'
import { describeStatus, isWell } from '#test/chaos/hosts/trial.ts'
import { CHANGING_ACCOUNT } from '#test/e2e/cluster/geth-rig.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { callData } from '#test/e2e/geth/wallet.ts'
import { result, resultsOf } from '#test/support/json-rpc.ts'
import { scaled } from '#test/support/wait.ts'
import { CHAIN, type PowerCluster } from './cluster.ts'
import { type Machine, NODE_MACHINES, TRIE_MACHINE } from './cuts.ts'
import { type Inventory, TAGS } from './judge.ts'
import type { Traffic } from './traffic.ts'

const RECOVERY_MS = 120_000
const POLL_MS = 500

type Call = [method: string, params: unknown[]]

/**
 * Waits until every gateway serves a new block under each tag, every member has its full state and its trie, and
 * `drover status` agrees.
 *
 * @throws on timeout, with what is still amiss
 */
export async function waitUntilWell(cluster: PowerCluster, traffic: Traffic): Promise<void> {
  const { height } = cluster.chain
  const findAmiss = async (): Promise<string | undefined> => {
    for (const name of cluster.gateways)
      for (const tag of TAGS) {
        const number =
          traffic.heads.findLast((read) => read.gateway === name && read.tag === tag)?.number ?? -1
        if (number <= height - (tag === 'latest' ? 0 : CHAIN.finalizedBehind))
          return `${tag} is still ${number} at ${name}, and the chain is at ${cluster.chain.height}`
      }
    for (const name of NODE_MACHINES) {
      const amiss = await findAmissOn(name, cluster)
      if (amiss !== undefined) return `on ${name}, ${amiss}`
    }
    const { stdout, stderr } = await cluster.command('node1', 'status', '--json')
    if (!stdout.startsWith('{')) return `drover status failed: ${stderr}`
    return isWell(JSON.parse(stdout)) ? undefined : describeStatus(JSON.parse(stdout))
  }
  for (const endMs = performance.now() + scaled(RECOVERY_MS); ; await sleep(POLL_MS)) {
    const stuck = cluster.logLines().find(({ message }) => message.startsWith('child process keeps failing'))
    assert.ok(stuck === undefined, `the cluster needs an operator: a ${stuck?.member} keeps failing`)
    const amiss = await findAmiss()
    if (amiss === undefined) return
    assert.ok(performance.now() < endMs, `the cluster needs an operator: ${amiss}`)
  }
}

async function findAmissOn(machine: Machine, cluster: PowerCluster): Promise<string | undefined> {
  for (const role of ['gateway', 'replica', 'master'] as const)
    if ((await get(`${cluster.url(machine, role)}/ready`)) === undefined) return `the ${role} is not ready`
  const replica = await cluster.metrics(machine, 'replica')
  if (replica('state_sync_progress_ratio') !== 1) return 'the replica lacks the full state'
  if (machine !== TRIE_MACHINE) return undefined
  if (replica('trie_progress_ratio') !== 1) return 'the replica has no trie'
  const master = await cluster.metrics(machine, 'master')
  return master('local_proving') === 1 ? undefined : 'the master does not prove blocks on its local store'
}

export async function takeInventory(cluster: PowerCluster, machines: readonly Machine[]): Promise<Inventory> {
  const storesCreatedMs: Record<string, number> = {}
  const historyFrom: Record<string, number> = {}
  for (const name of machines) {
    const cwd = cluster.dataDir(name)
    // `base` is only a cache of fetched state.
    const paths = globSync('{master,replica}/**/data.mdb', { cwd, exclude: ['replica/base'] })
    assert.ok(paths.length > 0, `${name} has no stores`)
    for (const path of paths) storesCreatedMs[`${name}/${path}`] = statSync(join(cwd, path)).birthtimeMs
    historyFrom[name] = await oldestBlock('state', cluster.url(name, 'replica'))
  }
  return { storesCreatedMs, historyFrom }
}

/** Compares each replica, at its own port, with the builder: the state and logs of every finalized block in its history. */
export async function findWrongValues(cluster: PowerCluster, { historyFrom }: Inventory): Promise<string[]> {
  const { height, network } = cluster.chain
  const last = height - CHAIN.finalizedBehind
  const violations: string[] = []
  for (const name of NODE_MACHINES) {
    const calls: Call[] = []
    for (let number = (historyFrom[name] ?? 0) + 1; number <= last; number++)
      calls.push(
        ['eth_getBalance', [CHANGING_ACCOUNT, toHex(number)]],
        ['eth_call', [{ to: TOKEN, data: callData('Token', 'totalSupply') }, toHex(number)]],
        ['eth_getLogs', [{ address: TOKEN, fromBlock: toHex(number), toBlock: toHex(number) }]],
      )
    for (let i = 0; i < HOLDERS; i++) calls.push(['eth_getBalance', [holder(i), 'latest']])
    if ((await oldestBlock('stateproofs', cluster.url(name, 'replica'))) <= last)
      calls.push(['eth_getProof', [TOKEN, ['0x2'], toHex(last)]])
    const found = await resultsOf(cluster.url(name, 'replica'), calls)
    const expected = await resultsOf(network.builder.http, calls)
    const i = found.findIndex((value, at) => !isDeepStrictEqual(value, expected[at]))
    if (i >= 0)
      violations.push(
        `the replica on ${name} is wrong: ${JSON.stringify({ call: calls[i], found: found[i], expected: expected[i] })}`,
      )
  }
  return violations
}

/** Returns the oldest block for which a replica has a kind of data, or NaN if it has none. */
async function oldestBlock(kind: 'state' | 'stateproofs', url: string): Promise<number> {
  const capabilities = (await result(url, 'eth_capabilities')) as Record<
    typeof kind,
    { oldestBlock?: string }
  >
  return Number(capabilities[kind].oldestBlock)
}
