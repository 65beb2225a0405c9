/**
 * Remedies: how to make each kind of node offer what it lacks. This is the only place where anything depends
 * on the name of a node's software, and it affects only the messages for operators. `npm run check` enforces
 * that.
 */
import {
  type ClientProfile,
  lacksRecentBlocks,
  lacksRecentState,
  PROOF_WINDOW_BLOCKS_MIN,
  oldestAt,
} from './profile.ts'

type Feature = 'witness' | 'debug' | 'proofs' | 'state' | 'subscription' | 'admin' | 'snap'

/** An instruction for each feature, or undefined if no setting of that node provides it. */
type Remedies = Readonly<Record<Feature, string | undefined>>

/** The flags with which Erigon serves the witnesses of recent blocks, without a new data directory. */
const ERIGON_WITNESS_CACHE = '--witness.cache.head-capture --witness.cache.blocks 96'

const RETH = /^(op-)?reth\//i

/** The remedies by the name in `web3_clientVersion`. geth must be first, for `isOtherClient`. */
const CLIENTS: readonly (Remedies & { readonly name: RegExp })[] = [
  {
    name: /^(op-)?geth\//i,
    witness:
      'connect over IPC (--client ipc:PATH), or start geth with --http.api eth,net,web3,debug (--ws.api for WebSocket)',
    debug: 'connect over IPC (--client ipc:PATH), or add debug to --http.api of geth',
    proofs: 'keep eth in the --http.api of geth, and let any proxy in front of it pass eth_getProof',
    state: 'geth has the state of 128 blocks once it has imported that many; --gcmode archive keeps more',
    subscription:
      'connect over IPC (--client ipc:PATH), or start geth with --ws and pass --client ws://HOST:8546',
    admin: 'connect over IPC (--client ipc:PATH)',
    snap: 'start geth without --snapshot=false, and with --maxpeers above 0',
  },
  {
    name: RETH,
    witness:
      'connect over IPC (--client ipc:/tmp/reth.ipc), or start reth with --http.api eth,net,web3,debug (--ws.api for WebSocket)',
    debug: 'connect over IPC (--client ipc:/tmp/reth.ipc), or add debug to --http.api of reth',
    proofs: 'start reth with --rpc.eth-proof-window 256',
    state: 'raise --prune.account-history.distance and --prune.storage-history.distance of reth',
    subscription:
      'connect over IPC (--client ipc:/tmp/reth.ipc), or start reth with --ws and pass --client ws://HOST:8546',
    admin: 'connect over IPC (--client ipc:/tmp/reth.ipc)',
    snap: undefined,
  },
  {
    name: /^nethermind\//i,
    witness: 'add Debug to --JsonRpc.EnabledModules of Nethermind',
    debug: 'add Debug to --JsonRpc.EnabledModules of Nethermind',
    proofs: 'start Nethermind with --Pruning.PruningBoundary 256',
    state: 'start Nethermind with --Pruning.PruningBoundary 256',
    subscription:
      'start Nethermind with --Init.WebSocketsEnabled true, and keep Subscribe in --JsonRpc.EnabledModules',
    admin: 'add Admin to --JsonRpc.EnabledModules of Nethermind',
    snap: 'start Nethermind with --Sync.SnapServingEnabled true',
  },
  {
    name: /^erigon\//i,
    witness: `add debug to --http.api of Erigon, and start it with ${ERIGON_WITNESS_CACHE} or sync it with --prune.include-commitment-history`,
    debug: 'add debug to --http.api of Erigon',
    proofs: 'sync Erigon with --prune.include-commitment-history, which needs a new data directory',
    state: 'sync Erigon with --prune.mode full or archive',
    subscription: 'start Erigon with --ws',
    admin: 'add admin to --http.api of Erigon',
    snap: undefined,
  },
  {
    name: /^besu\//i,
    witness:
      'use a release of Besu after 26.8, and add DEBUG to its --rpc-http-api (--rpc-ws-api for WebSocket)',
    debug: 'add DEBUG to --rpc-http-api of Besu (--rpc-ws-api for WebSocket)',
    proofs: 'start Besu with --bonsai-historical-block-limit 512',
    state: 'start Besu with --bonsai-historical-block-limit 512',
    subscription: 'start Besu with --rpc-ws-enabled and pass --client ws://HOST:8546',
    admin: 'add ADMIN to --rpc-http-api of Besu (--rpc-ws-api for WebSocket)',
    snap: 'start Besu with --snapsync-server-enabled',
  },
]

/**
 * The remedies for a node of unknown software. They mention Erigon's flags too, because by default Erigon
 * does not report its name.
 */
const ANY_CLIENT: Remedies = {
  witness: `connect over IPC (--client ipc:PATH), or enable the node's debug API (Erigon also needs ${ERIGON_WITNESS_CACHE})`,
  debug: "connect over IPC (--client ipc:PATH), or enable the node's debug API",
  proofs:
    'make the node serve eth_getProof for its newest 128 blocks (Erigon: --prune.include-commitment-history; reth: --rpc.eth-proof-window 256)',
  state: 'make the node keep the state of its newest 128 blocks',
  subscription: "pass the node's IPC or WebSocket address as --client",
  admin: "connect over IPC (--client ipc:PATH), or enable the node's admin API",
  snap: "enable the node's snap server, if it has one",
}

/** Returns how to make this node offer a feature, or undefined if it has no such setting. */
export function remedyFor(
  feature: Feature,
  { version = '' }: Pick<ClientProfile, 'version'>,
): string | undefined {
  return (CLIENTS.find(({ name }) => name.test(version)) ?? ANY_CLIENT)[feature]
}

/**
 * Returns how to make this node push each block's state changes to a subscriber (reth's chain notifications),
 * or undefined if it has no such setting.
 */
export function notificationsRemedy({ version = '' }: Pick<ClientProfile, 'version'>): string | undefined {
  if (!RETH.test(version)) return undefined
  return 'connect over IPC (--client ipc:/tmp/reth.ipc), or add reth to --ws.api and pass --client ws://HOST:8546'
}

/** Returns true if the node's software is known, and is neither geth nor one of its forks. */
export function isOtherClient({ version = '' }: Pick<ClientProfile, 'version'>): boolean {
  return CLIENTS.slice(1).some(({ name }) => name.test(version))
}

interface Explanation {
  readonly problem: string
  readonly remedy: string
}

const WINDOW_NEEDED = `(a master needs ${PROOF_WINDOW_BLOCKS_MIN} blocks below the head)`

/** Explains why a master without a store cannot verify this node's blocks, and what to change. */
export function explainNoState(profile: ClientProfile): Explanation {
  if (lacksRecentBlocks(profile)) return explainMissingBlocks(profile)
  if (lacksRecentState(profile)) return explainMissingState(profile)
  return explainMissingProofs(profile)
}

function explainMissingBlocks({ blocks, head }: ClientProfile): Explanation {
  const remedy = 'make the node, and any proxy in front of it, serve its newest 256 blocks by hash'
  if (blocks.kind === 'refused')
    return { problem: `the node serves no eth_getBlockByHash (${blocks.reason})`, remedy }

  const depth = describeDepth(blocks.window ?? head - blocks.oldest)
  return { problem: `the node keeps blocks only for ${depth} ${WINDOW_NEEDED}`, remedy }
}

function explainMissingState(profile: ClientProfile): Explanation {
  const { state } = profile
  if (state.kind === 'refused')
    return {
      problem: `the node serves no eth_getBalance (${state.reason})`,
      remedy: 'let any proxy in front of the node pass eth_getBalance',
    }

  return {
    problem: `the node keeps state only for ${describeDepth(state.window ?? 0)} ${WINDOW_NEEDED}`,
    remedy: `if the node has just synced or restarted, wait for ${PROOF_WINDOW_BLOCKS_MIN} more blocks; or ${remedyFor('state', profile)}`,
  }
}

function explainMissingProofs(profile: ClientProfile): Explanation {
  const { witness, stateproofs, head } = profile
  const depth = Math.max(0, head - oldestAt(stateproofs, head))
  const proofs =
    stateproofs.kind === 'refused'
      ? `no eth_getProof (${stateproofs.reason})`
      : `eth_getProof only for ${describeDepth(stateproofs.window ?? depth)} ${WINDOW_NEEDED}`

  return {
    problem: `the node serves no debug_executionWitness${'reason' in witness ? ` (${witness.reason})` : ''}, and ${proofs}`,
    remedy: `${remedyFor('witness', profile)}; or ${remedyFor('proofs', profile)}`,
  }
}

/** Why a step has failed to prove a block. */
export interface ProofFailure {
  /** The name of a change source, `execution`, or `block` for the proof of the block's body and receipts. */
  readonly source: string
  readonly reason: string
}

/** Explains why nothing proves a block, with a remedy for each step that was tried. */
export function explainStop(
  failures: readonly ProofFailure[],
  profile: Pick<ClientProfile, 'version'>,
): string {
  const snap = remedyFor('snap', profile)
  const remedies: Record<string, string | undefined> = {
    execution: "upgrade drover if the chain has forked, or else compare the chain's config with the node's",
    block: `check the node's database and any proxy in front of it; for raw blocks and receipts, ${remedyFor('debug', profile)}`,
    bal: 'none before Amsterdam; after it, pass --engine and --engine-jwt to the master',
    notification: 'with reth, connect over IPC, or add reth and debug to its --ws.api',
    outcome: 'with reth, connect over IPC, or add reth and debug to its --http.api',
    keys: remedyFor('debug', profile),
    walk:
      snap === undefined
        ? 'none, because this node has no snap/1'
        : `${remedyFor('admin', profile)}, let the master reach the node's P2P port, and ${snap}`,
    hints: `${remedyFor('debug', profile)}, and ${remedyFor('proofs', profile)}`,
  }

  return failures.map(({ source, reason }) => `${source}: ${reason} (remedy: ${remedies[source]})`).join('; ')
}

/** Describes the range of blocks from the head down to `depth` below it. */
export function describeDepth(depth: number): string {
  if (depth === 0) return 'the head'
  return `the head and ${depth} ${depth === 1 ? 'block' : 'blocks'} below`
}
