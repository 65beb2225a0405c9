/**
 * Interface of an invariant checker: the hooks that a simulation run calls, and the components that a checker
 * may inspect. Each promise in docs/internals/promises.md has a checker in its own file.
 */
import type { Frame } from '#ethereum/chain/block/frame.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import type { Consensus } from '#sim/client/consensus.ts'
import type { Cluster, Master } from '#sim/cluster/cluster.ts'
import type { Network } from '#sim/net/network.ts'
import type { Exchange } from '#sim/user/exchange.ts'
import type { World } from '#sim/world/world.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Decisions } from '#sim/expected/decisions.ts'

export interface Checker {
  /** Called when a user's request ends, with or without a response. */
  onExchange?(exchange: Exchange): void
  /** Called when a user receives a response whose headers name a block. */
  onResponse?(response: ResponseAtBlock): void
  /** Called after a replica commits a store transaction. */
  onCommit?(replica: string, storeView: StoreView): void
  /** Called when a master has proven a block, if it keeps a local store or the chain has a fork. */
  onFrame?(proven: { readonly master: Master; readonly frame: Frame; readonly block: BuiltBlock }): void
  /** Called periodically during the run. */
  onSample?(): void
  /**
   * Describes any work that must still finish between the healing of all faults and the final comparison.
   * Returns undefined if there is none.
   */
  pendingWork?(): string | undefined
  /**
   * Called once all faults are healed and the cluster is idle, when all replicas should be identical.
   * `decisions` holds the expected fork choice after each feed record.
   */
  onEnd?(decisions: Decisions): void
}

export interface CheckerDeps {
  readonly world: World
  readonly network: Network
  readonly consensus: Consensus
  readonly cluster: Cluster
}

export interface ResponseAtBlock {
  readonly exchange: Exchange
  readonly items: Extract<Exchange['outcome'], { kind: 'responded' }>['items']
  /** The block named in the response headers. */
  readonly block: BuiltBlock
}
