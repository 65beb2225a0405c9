/** What the production guide lists under "What you need": three machines, two nodes, shared storage, and perhaps Kafka and etcd. */
import assert from 'node:assert/strict'
import { chownSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import type { Host } from '#test/chaos/hosts/host.ts'
import { HostNetwork } from '#test/chaos/hosts/network.ts'
import { startEtcd, startKafka } from '#test/chaos/hosts/services.ts'
import type { BuiltBlock, Hex } from '#test/e2e/geth/devnet.ts'
import { Network } from '#test/e2e/geth/network.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import type { Stack } from '#test/chaos/chaos.ts'
import { Machine } from './machine.ts'

/** The first ID that `useradd --system` gives out, so `drover` has another ID on the machine without a node. */
const GETH_UID = 999
/** Each block pays it one wei, so its balance is the number of the block. */
export const PAYEE = new Wallet('payee').address

export interface Site {
  readonly machines: readonly [Machine, Machine, Machine]
  readonly chain: Network
  /** While this is set, no further block is finalized. */
  readonly finality: { isHeld: boolean }
}

/** Boots the machines and starts the chain. Everything ends with `resources`. */
export async function openSite(
  stack: Stack,
  layers: readonly string[],
  resources: AsyncDisposableStack,
): Promise<Site> {
  const kinds = stack === 'kafka' ? ['node', 'kafka', 'etcd'] : ['node']
  const names = ['builder', ...kinds.flatMap((kind) => [1, 2, 3].map((n) => `${kind}${n}`))]
  const network = resources.use(await HostNetwork.open(Object.fromEntries(names.map((name) => [name, {}]))))
  const named = (kind: string): Host[] => network.hosts.filter(({ name }) => name.startsWith(kind))
  const builder = network.host('builder')
  const create = async (name: string): Promise<Machine> => {
    const host = network.host(name)
    const mounts = {
      '/mnt/snapshots': join(builder.dir, 'snapshots'),
      '/var/lib/geth': join(host.dir, 'geth'),
    }
    for (const path of Object.values(mounts)) mkdirSync(path, { recursive: true })
    const machine = resources.use(await Machine.create(host, { layers, mounts }))
    await machine.boot()
    return machine
  }
  const machines = [await create('node1'), await create('node2'), await create('node3')] as const
  const withNodes = machines.slice(0, 2)
  for (const machine of withNodes) await machine.shell(`useradd --system --uid ${GETH_UID} geth`)
  if (stack === 'kafka') await Promise.all([startKafka(named('kafka')), startEtcd(named('etcd'))])
  const finality = { isHeld: false }
  const chain = await startChain([builder, ...withNodes.map(({ host }) => asGeth(host))], finality)
  resources.defer(() => chain.stop())
  await chain.block()
  chain.begin()
  return { machines, chain, finality }
}

type NodeHost = Pick<Host, 'address' | 'dir' | 'command'>

/** Runs a node beside the machine's container, as its user `geth`. Its data stays in the test's directory, which is root's. */
function asGeth(host: Host): NodeHost {
  const { address, dir } = host
  chownSync(join(dir, 'geth'), GETH_UID, GETH_UID)
  const user = ['setpriv', `--reuid=${GETH_UID}`, '--inh-caps=+dac_override', '--ambient-caps=+dac_override']
  const flags = ['--ipcpath', join(dir, 'geth/geth.ipc'), '--nat', `extip:${address}`]
  return { address, dir, command: (words) => host.command([...user, ...words, ...flags]) }
}

function startChain(hosts: readonly NodeHost[], finality: Site['finality']): Promise<Network> {
  const wallet = new Wallet('guide')
  const blocks: BuiltBlock[] = []
  let finalized: Hex | undefined
  return Network.start({
    hosts,
    clients: hosts.length - 1,
    kind: 'ordinary',
    clientArgs: ['--cache', '128'],
    blockTimeMs: 3_000,
    scenario: {
      alloc: fund(wallet),
      chain: blocks,
      async block(producer) {
        if (!finality.isHeld) finalized = blocks.at(-2)?.hash
        const block = await producer.produce({
          timestamp: Math.max(Math.floor(Date.now() / 1_000), (blocks.at(-1)?.timestamp ?? 0) + 1),
          txs: [await wallet.sign({ to: PAYEE, value: 1n })],
          safe: blocks.at(-1)?.hash,
          finalized,
        })
        blocks.push(block)
        return block
      },
      reorg: () => assert.fail('this chain has no reorgs'),
    },
  })
}
