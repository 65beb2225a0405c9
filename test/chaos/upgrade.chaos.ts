/**
 * Chaos scenario: a rolling upgrade from the baseline commit to this one, and a rollback, process by process and on
 * the same data directories. Callers send requests throughout, and the consistency checker verifies the responses.
 *
 * A request may fail only at a gateway that is restarting. No process may discard what the other build wrote, and an
 * API key and a filter must outlast every step. In each direction, a new replica also starts from a snapshot of the
 * other build, and another one copies its state from it.
 *
 * In the row `portable`, the masters have no rules for the chain, so the replicas serve portable calls. Its callers go
 * through HAProxy, the gateways drain, and no request may fail at all.
 */
import assert from 'node:assert/strict'
import { globSync, mkdtempDisposableSync, mkdtempSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { messageOf } from '#base/lib/fault.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { writeChainWithoutRules } from '#test/bench/long-tail/bed.ts'
import { Clients } from '#test/consistency/clients.ts'
import { waitForNewBlocks } from '#test/e2e/cluster/assertions.ts'
import { type AttachedRig, startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { untilLogged } from '#test/e2e/snapshot/commands.ts'
import { startHaproxy } from '#test/support/haproxy.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { ROOT } from '#tools/release/bundle.ts'
import { type Context, type FaultTable, procedures, type Stack, type Violations } from './chaos.ts'
import { BASELINE, buildCommit, whyMissing } from './upgrade/baseline.ts'
import { CallTraffic, loadContracts } from './upgrade/call-traffic.ts'
import { type Access, GATEWAYS, type Member, MixedCluster, startFrom } from './upgrade/cluster.ts'

/** Each role runs against both builds of every other one. The rollback has the same order, and so the opposite pairs. */
const ORDER = ['r1', 'm1', 'g1', 'c1', 'feed', 'c2', 'm2', 'r2', 'g2', 'c3']
/** The first has the full state, and the second is on-demand. */
const REPLICAS = ['r1', 'r2']
const WAIT_MS = 60_000
/** Log lines of a process that could not read a file or a message. */
const UNREADABLE = /^.*(damaged|malformed|corrupt|cannot decode|ignoring|skipping invalid|older one).*$/gm

export const upgrade: readonly FaultTable[] = [
  {
    name: 'rolling',
    minutes: 13,
    missing: () => whyMissing(BASELINE) ?? needs('geth', 'kafka', 'etcd', 'haproxy').skip,
    ...procedures({
      'built-in': (context) => runTrial({ stack: 'built-in', isPortable: false }, context),
      kafka: (context) => runTrial({ stack: 'kafka', isPortable: false }, context),
      portable: (context) => runTrial({ stack: 'built-in', isPortable: true }, context),
    }),
  },
]

async function runTrial(
  { stack, isPortable }: { readonly stack: Stack; readonly isPortable: boolean },
  { ends, log, seed, dir: logDir }: Context,
): Promise<Violations> {
  const dir = ends.use(mkdtempDisposableSync(join(tmpdir(), 'drover-upgrade-'))).path
  log(`building ${BASELINE}`)
  const baseline = buildCommit(BASELINE, join(dir, 'baseline'))

  const contracts = isPortable ? await loadContracts() : undefined
  const world = { accounts: 200, slots: 500, seed: 'upgrade', alloc: contracts?.alloc ?? {} }
  const rig = await startAttachedRig({ ...world, history: 4, finalityLag: 3, blockTimeMs: scaled(2_000) })
  ends.defer(rig.stop)
  rig.network.begin()

  const cluster = new MixedCluster(join(dir, stack), ends)
  ends.defer(() => {
    for (const { id, process } of cluster.members) writeFileSync(join(logDir, `${id}.log`), process.log)
  })
  const chainFlags = isPortable ? [`--chain=${writeChainWithoutRules(dir)}`, '--portable-calls=on'] : []
  const access = await cluster.start(stack, baseline, { client: rig.socket, chainFlags })
  const trial = new Trial(cluster, access, { rig, log, isBalanced: isPortable })
  await trial.untilSettled()
  await untilLogged(cluster.member('r1').process, 'state trie complete')
  log('the baseline is serving')

  // Open no WebSockets through the load balancer, because a draining gateway closes them.
  const balancer = isPortable
    ? ends.use(await startHaproxy(access.urls, logDir, { readyPath: '/ready' }))
    : undefined
  const targets = balancer ? ['HAProxy'] : GATEWAYS
  const callers = new Clients({
    ...(balancer ? { urls: [balancer.url], webSocketUrls: [] } : { urls: access.urls }),
    isSticky: true,
    reference: rig.twin,
    account: new Wallet('payer').address, // it sends the traffic of every block
    clients: balancer ? 4 : 8,
    pauseMs: scaled(balancer ? 100 : 20),
    record: (entry) =>
      entry.kind === 'failed' &&
      trial.onFailed(targets[entry.client % targets.length] as string, entry.reason),
  })
  const onFailed = (reason: string) => trial.onFailed('HAProxy', reason)
  const calls =
    balancer &&
    contracts &&
    new CallTraffic(balancer.url, { rig, bytecode: contracts.bytecode, seed, onFailed })

  try {
    await trial.installFilter()
    await calls?.untilServedBy(...REPLICAS)
    await trial.roll('upgraded', { from: baseline, to: ROOT })
    await calls?.untilServedBy(...REPLICAS)
    await trial.roll('rolled back', { from: ROOT, to: baseline })
    await calls?.untilServedBy(...REPLICAS)
  } catch (error) {
    const logs = cluster.members.map(({ id, process }) => `--- ${id}\n${process.log.slice(-1_500)}`)
    trial.violations.push(`${messageOf(error)}\n${logs.join('\n')}`)
  }

  if (calls) log(`responses that equal the node's: ${JSON.stringify(await calls.stop())}`)
  const { counts, violations } = await callers.stop()
  const unreadable = cluster.members.flatMap(({ process }) => process.log.match(UNREADABLE) ?? [])
  if (counts.answers === 0) trial.violations.push('no request succeeded')
  return [...violations, ...trial.violations, ...unreadable]
}

class Trial {
  readonly violations: string[] = []
  readonly #access: Access
  readonly #cluster: MixedCluster
  readonly #rig: AttachedRig
  readonly #log: Context['log']
  /** True if callers go through a load balancer, which follows the gateways' readiness. */
  readonly #isBalanced: boolean
  /** The member whose restart is the latest step, and whether it is not serving yet. */
  #step = { id: 'none', isDown: false }
  #filter: { readonly id: unknown; last?: unknown } | undefined

  constructor(
    cluster: MixedCluster,
    access: Access,
    { rig, log, isBalanced }: { rig: AttachedRig; log: Context['log']; isBalanced: boolean },
  ) {
    this.#cluster = cluster
    this.#rig = rig
    this.#log = log
    this.#isBalanced = isBalanced
    this.#access = access
  }

  /** Records a failed request, unless it was sent directly to the gateway that is restarting. */
  onFailed(target: string, reason: string | undefined): void {
    const { id, isDown } = this.#step
    if (target !== id || !isDown)
      this.violations.push(`a request to ${target} failed at the restart of ${id}: ${reason}`)
  }

  async untilSettled(): Promise<void> {
    await Promise.all(GATEWAYS.map((id) => untilLinked(this.#cluster.member(id).url)))
    await Promise.all(this.#access.urls.map((url) => waitForNewBlocks(url, 2)))
  }

  async installFilter(): Promise<void> {
    this.#filter = { id: await result(this.#keyedUrl(0), 'eth_newBlockFilter') }
  }

  /** Replaces each process of one build with the other. */
  async roll(verb: string, { from, to }: { readonly from: string; readonly to: string }): Promise<void> {
    const cluster = this.#cluster
    const snapshots = `--snapshots=${mkdtempSync(join(cluster.dir, 'snapshots-'))}`
    await cluster.run(
      from,
      'snapshot',
      'create',
      `--datadir=${join(cluster.dir, 'r1')}`,
      snapshots,
      '--duty-cycle=100',
    )
    for (const source of [snapshots, `--state-from=${cluster.linkOf('r1')}`])
      await this.#checkNewReplica(to, source).catch((error) =>
        this.violations.push(`${source}: ${messageOf(error)}`),
      )
    const members = ORDER.flatMap((id) => cluster.members.find((one) => one.id === id) ?? [])
    for (const [i, member] of members.entries()) {
      await this.#replace(member, to)
      await this.#pollFilter(this.#keyedUrl(i))
      this.#log(`${verb} ${member.id}`)
    }
    const version = (await cluster.run(to, '--version')).replace('drover ', '').trim()
    for (const { id, url } of members) {
      const metrics = await (await fetch(`${url}/metrics`)).text()
      if (!metrics.includes(`drover_build_info{version="${version}"`))
        this.violations.push(`${id} does not report ${version}`)
    }
    await this.#assertMatchesNode(cluster.member('r1'), cluster.member('r2'))
    await waitFor('the status', WAIT_MS, () =>
      cluster.run(from, 'status', `--gateway=${cluster.member('g1').url}`),
    )
  }

  #keyedUrl(turn: number): string {
    const { urls, key } = this.#access
    return `${urls[turn % urls.length]}/${key}`
  }

  async #replace(member: Member, build: string): Promise<void> {
    const stores = () =>
      globSync(join(this.#cluster.dir, member.id, '**', 'data.mdb')).map((file) => {
        const { ino, birthtimeMs } = statSync(file)
        return `${file} ${ino} ${birthtimeMs}`
      })
    const before = stores()
    this.#step = { id: member.id, isDown: true }
    // Only SIGTERM makes a gateway wait for its load balancer.
    const drains = this.#isBalanced && GATEWAYS.includes(member.id)
    await (drains ? member.process.kill('SIGTERM') : member.process.stop())
    await startFrom(build, member)
    await this.untilSettled()
    this.#step.isDown = false
    const after = stores()
    assert.deepEqual(
      before.filter((store) => !after.includes(store)),
      [],
      `${member.id} must keep its stores`,
    )
  }

  /** The filter must report each block once and in order, at either gateway. */
  async #pollFilter(url: string): Promise<void> {
    const filter = this.#filter ?? assert.fail('the filter must be installed')
    const hashes = (await result(url, 'eth_getFilterChanges', [filter.id])) as `0x${string}`[]
    assert.ok(hashes.length > 0, 'the filter must report new blocks')
    for (const hash of hashes) {
      const parent = this.#rig.network.blocks.get(hash)?.parentHash
      assert.equal(parent, filter.last ?? parent, 'the filter must report consecutive blocks')
      filter.last = hash
    }
  }

  /** The root of its trie verifies all the state that the replica has received. */
  async #checkNewReplica(build: string, source: string): Promise<void> {
    const replica = await this.#cluster.addLoneReplica(build, source)
    await untilLogged(replica.process, 'state trie complete')
    await this.#assertMatchesNode(replica)
    await replica.process.stop()
    this.#log(`a replica of the other build started with ${source.replace(/=.*/, '')}`)
  }

  async #assertMatchesNode(...replicas: readonly Member[]): Promise<void> {
    const { world, twin } = this.#rig
    for (const { id, url } of replicas) {
      await waitForNewBlocks(url, 1)
      const at = await result(url, 'eth_blockNumber')
      for (const [method, ...params] of [
        ['eth_getBalance', world.holder(7), at],
        ['eth_getStorageAt', world.storageContract(0), world.storageSlot(3), at],
        ['eth_getBlockByNumber', at, true],
        ['eth_getBlockReceipts', at],
      ] as const) {
        // On its own port, a replica asks for a retry while it fetches a key on demand.
        const response = await waitFor(`${method} at ${id}`, WAIT_MS, async () => {
          const one = await rpcCall(url, method, params)
          return one.error?.code === CODE.limit ? undefined : one
        })
        assert.deepEqual(
          response.error ?? response.result,
          await result(twin, method, params),
          `${method} at ${id}`,
        )
      }
    }
  }
}
