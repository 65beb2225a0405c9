/**
 * The two axes of the differential test's matrix: the flags of the geth that a cluster is attached to, and the
 * options of Drover that change who answers a request.
 */
import type { NodeSettings } from '#test/e2e/geth/node.ts'

export interface NodeProfile {
  readonly kind: NonNullable<NodeSettings['kind']>
  /** Flags that change responses. The archive twin has them too. */
  readonly limits: readonly string[]
  /** Flags that make the node forget data. */
  readonly pruning: readonly string[]
  /** The replicas' options for those limits that a master cannot learn over IPC. */
  readonly unlearned: readonly string[]
  /** The lowest tip that the pool accepts, in wei. */
  readonly minTip: bigint
  /** The gas cap in `limits`, if any. */
  readonly gasCap?: number
}

const PROVIDER_MIN_TIP = 25_000_000_000n
const PROVIDER_GAS_CAP = 600_000_000

export const NODES = {
  /** geth as it comes. It keeps the state of 128 blocks. */
  default: {
    kind: 'ordinary',
    limits: [],
    pruning: [],
    unlearned: ['--batch-request-limit', '1000'],
    minTip: 1_000_000n,
  },
  /** An archive node with raised caps, fee floors and pruned indexes. */
  provider: {
    kind: 'archive',
    limits: [
      ...['--rpc.gascap', String(PROVIDER_GAS_CAP), '--rpc.txfeecap', '10'],
      ...['--rpc.batch-request-limit', '5000', '--rpc.logquerylimit', '5000'],
      ...['miner.gasprice', 'txpool.pricelimit', 'gpo.ignoreprice'].flatMap((flag) => [
        `--${flag}`,
        String(PROVIDER_MIN_TIP),
      ]),
    ],
    pruning: ['--history.transactions', '40', '--history.logs', '40'],
    unlearned: ['--batch-request-limit', '5000'],
    minTip: PROVIDER_MIN_TIP,
    gasCap: PROVIDER_GAS_CAP,
  },
} as const satisfies Record<string, NodeProfile>
export type NodeName = keyof typeof NODES

export interface Setup {
  /** The options of each replica. Default: one replica without any. */
  readonly replicas?: readonly (readonly string[])[]
  readonly gateway?: readonly string[]
  readonly masters?: number
  /** The cluster executes the chain from block 0. */
  readonly isFromGenesis?: boolean
  /** The archive twin is the gateway's upstream. */
  readonly hasUpstream?: boolean
  /** The feed has more blocks than `--state-history`, so the replicas have pruned the state of its first ones. */
  readonly outgrowsStateHistory?: boolean
  /** The gateway forwards all methods and tracers that only geth has, not only those that are on by default. */
  readonly forwardsAll?: boolean
  /** The replicas are killed before the requests begin. */
  readonly losesReplicas?: boolean
  /** What the replicas download in the background. Requests begin when it is complete. */
  readonly awaits?: 'state' | 'blocks'
}

export const SETUPS = {
  'on-demand': {},
  'state-sync': { replicas: [['--state=sync', '--sync-duty-cycle', '100']], awaits: 'state' },
  'block-history': { replicas: [['--block-history', 'all', '--sync-duty-cycle', '100']], awaits: 'blocks' },
  'state-history': { outgrowsStateHistory: true },
  partial: { replicas: [['--serve', 'state'], ['--serve', 'index']] }, // biome-ignore format: one row
  trie: { replicas: [['--trie']], isFromGenesis: true },
  upstreams: { hasUpstream: true },
  'two-masters': { masters: 2, gateway: ['--cache-size', '0'] },
  'forward-methods': { forwardsAll: true },
  'no-replicas': { losesReplicas: true },
} as const satisfies Record<string, Setup>
export type SetupName = keyof typeof SETUPS
