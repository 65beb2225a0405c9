/**
 * The protocol between the follower (the master's main thread) and the executor, the thread that turns blocks
 * into verified frames. The executor's *head* is the last block that it has verified or was opened at.
 *
 * Messages are plain values that survive a structured clone. Each request has exactly one reply, and the
 * executor replies in order.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { RawBlock } from '#ethereum/chain/block/block-rlp.ts'
import type { FlatBlock } from '#ethereum/chain/block/flat-block.ts'
import type { Block, Level } from '#ethereum/chain/block/frame.ts'
import type { UnprovenState } from '#ethereum/evm/stateless/derive-unproven.ts'
import type { Proofs } from '#ethereum/evm/stateless/derive-by-proofs.ts'
import type { MissingState } from '#ethereum/evm/stateless/speculative-state.ts'
import type { Hex } from '#base/lib/bytes.ts'
import type { FlatFrame } from '#cluster/feed/codec/frame.ts'
import type { FramePart } from '#cluster/feed/records/records.ts'
import { Channel, type ChannelMailbox, type NoMethods } from '#base/io/channel.ts'
import type { EngineCall } from './engine-payload.ts'
import type { DeltaDifference } from '#ethereum/chain/delta/delta-difference.ts'
import type { TrieNodes, TrieNodesRequest } from '#store/trie/read-nodes.ts'

/** A frame ready for the feed. The executor encodes it, so the follower never handles the decoded form. */
export interface EncodedFrame {
  readonly block: BlockRef
  readonly parent: BlockHash
  readonly bytes: Uint8Array
  readonly deltaHash: Hex
  readonly level: Level
  /** Set unless the block was executed under trusted rules, which are known to be the chain's. */
  readonly withoutRules?: true
  /** About how many rows a replica writes to apply it. */
  readonly rows: number
}

/** A frame as read from the feed: its reassembled bytes and the metadata of its records. */
export type FeedFrame = Omit<FramePart, 'kind' | 'index' | 'count'>

/**
 * Why execution has not reproduced a block. `field` names the header field that differs, and `expected` and
 * `computed` are its values as hex or decimal text. `field` is instead `witness` if the witness lacks some
 * state, or `execution` if an error was thrown.
 */
export interface BlockRejection {
  readonly block: BlockRef
  readonly field: string
  readonly expected: string
  readonly computed: string
  /** Set if execution lacked some of its input, so that the failure says nothing about the block or the rules. */
  readonly isInconclusive?: true
  /** The delta that execution has produced, if only its state root is wrong or could not be computed. */
  readonly deltaHash?: Hex
}

/** A block to execute, with the state that it reads unless it is executed on the local store. */
export interface ExecutionInput {
  readonly block: Block | RawBlock | FlatBlock
  /**
   * Where the state comes from, which the frame records: proofs of the keys in the block access list (`bal`),
   * proofs of estimated keys (`proofs`), a development node (`trace`) or a replica (`execute`). Undefined for
   * a witness and for the local store.
   */
  readonly source?: 'bal' | 'proofs' | 'trace' | 'execute'
  /** The parent state. It may be incomplete if `source` is `bal` or `proofs`. */
  readonly witness?: Proofs
  /** The parent state without proofs, from a dev node (source `trace`) or a replica (source `execute`). */
  readonly unprovenState?: UnprovenState
  /** The current chain config as in {@link ExecutorStart}, if it may have changed since the start. */
  readonly chainConfig?: string
  /**
   * Set if the rules are not trusted to be the chain's. The frame is then marked, and must prove its state
   * root. `clientJson` records how the node's JSON for the block differs from Drover's.
   */
  readonly withoutRules?: { readonly clientJson: FlatBlock['clientJson'] }
}

/** A block whose parts have been proven without executing it. */
export type ProvenBlock = Omit<FlatFrame, 'deltaHash' | 'level'>

/** A block whose body and receipts are proven, with what the node claims that it has written. */
export type ClaimedBlock = Omit<ProvenBlock, 'delta' | 'before'> & {
  /** As `packClaims` encodes them. */
  readonly claims: Uint8Array
}

/**
 * Marks a request as a trial, which here means a test of whether a block can be proven. The block need not be
 * a child of the head, and the head does not move.
 */
export interface Trial {
  readonly isTrial?: true
}

export type DecodedInput = Omit<ExecutionInput, 'block'> & { readonly block: Block }

export type ExecutionResult = { readonly frame: EncodedFrame } | { readonly rejection: BlockRejection }

/**
 * Why the local store cannot be used:
 * - `unproven`: it is not open, or has no verified trie.
 * - `distant`: it has not reached the state of the master's head yet.
 * - `block`: it cannot prove this particular block, but may prove others.
 * - `error`: reading it has failed.
 * - `damaged`: its state is known to be wrong.
 */
export interface StoreObstacle {
  readonly obstacle: 'unproven' | 'distant' | 'block' | 'error' | 'damaged'
  readonly reason: string
}

/** The starting point of the executor, each time it is opened. */
export interface ExecutorStart {
  /** `config` of the chain's genesis in geth's format, as JSON text. */
  readonly chainConfig: string
  /** The newest blocks of the cluster's chain in ascending order. The last is the head. */
  readonly chain: readonly BlockRef[]
}

export type PayloadResult = EngineCall | { readonly reason: string }

/** The methods that the executor serves. None returns a promise, so they run one at a time. */
export interface ExecutorMethods {
  /** Sets the chain to continue from, and returns its head. */
  open(start: ExecutorStart): BlockRef

  /** Executes a block on the local store. */
  prove(input: ExecutionInput): ExecutionResult | StoreObstacle
  /** Opens the store if it is not open, and returns why the head's child could not be proven on it. */
  checkStore(): StoreObstacle | undefined
  closeStore(): void

  /**
   * Executes a block on the state that comes with it. If the result is `missing`, the follower must send the
   * block again with that state added. This happens only with the sources `bal`, `proofs` and `trace`.
   */
  execute(input: ExecutionInput & Trial): ExecutionResult | { missing: MissingState }
  /** Makes a proven child of the head the new head. */
  accept(block: ProvenBlock & Trial): ExecutionResult
  /** Proves the claimed changes of a child of the head on the local trie, and makes it the new head. */
  proveClaims(block: ClaimedBlock): ExecutionResult | StoreObstacle

  /** Encodes a frame that heals a gap. The head stays where it is. */
  encode(frame: Omit<FlatFrame, 'deltaHash'>): EncodedFrame
  /** Reads nodes of the local store's trie, or returns why it cannot. */
  trieNodes(request: TrieNodesRequest): TrieNodes | { readonly reason: string }
  /** Builds the Engine API call that sends this block to a node, or returns why it cannot. */
  payload(frame: FeedFrame): PayloadResult
  /** Finds the first key in which two frames of one block differ. Undefined if either cannot be decoded. */
  compare(frames: readonly [FeedFrame, FeedFrame]): DeltaDifference | undefined

  /** Undoes blocks down to `number`, which becomes the head. */
  undoTo(block: { number: number }): BlockRef
  /** Returns the hash of the block at `number` on the executor's chain. */
  hashAt(block: { number: number }): BlockHash | undefined
}

/**
 * The follower's handle to the executor. If the executor throws a Fault, the request rejects with the same
 * Fault. The follower must close the handle to end pending requests, because the executor may exit before it
 * replies.
 */
export type ExecutorClient = Pick<Channel<NoMethods, ExecutorMethods>, 'request' | 'close'>

/** Creates the follower's handle to the executor at the other end of `mailbox`. */
export function createExecutorClient(mailbox: ChannelMailbox): ExecutorClient {
  return new Channel<NoMethods, ExecutorMethods>(mailbox)
}
