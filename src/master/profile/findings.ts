/**
 * Turns a node's profile into the findings that `drover doctor` shows to an operator: what works, what is
 * limited, and what cannot work.
 */
import {
  canStart,
  type ClientProfile,
  lacksOnlyExecutionState,
  oldestAt,
  type Refusal,
  type Retention,
  stateSourceOf,
} from './profile.ts'
import {
  describeDepth,
  explainNoState,
  explainStop,
  notificationsRemedy,
  type ProofFailure,
  remedyFor,
} from './remedies.ts'
import type { ClientSettings } from '#ethereum/chain/client-settings.ts'

export interface Finding {
  readonly topic: string
  /**
   * With `limited`, Drover works but is slower or does less. With `waiting`, a master waits for the node. With
   * `unknown`, the check could not run.
   */
  readonly status: 'ok' | 'limited' | 'unknown' | 'waiting' | 'failed'
  readonly text: string
  readonly remedy?: string | undefined
}

/**
 * The depth of mainnet's finalized block, at most three epochs of 32 blocks. A node that keeps less state
 * than this does not reach that block.
 */
const FINALITY_DEPTH_BLOCKS = 96

/**
 * Lists the findings that follow from a profile.
 *
 * @param master.hasStore true for a master with `--genesis`, which needs only blocks from its node
 */
export function findingsOf(
  profile: ClientProfile,
  master: { readonly hasStore: boolean; readonly hasChangeSource?: boolean },
): Finding[] {
  if (master.hasStore) return [heads(profile), fromGenesis(profile), history(profile)]

  if (profile.isDev) {
    const text = 'without proofs, because a dev node can change its state without a block'
    return [heads(profile), { topic: 'verification', status: 'ok', text }]
  }

  return [
    heads(profile),
    verification(profile, master.hasChangeSource === true),
    proofs(profile),
    state(profile),
    history(profile),
    rawData(profile),
  ]
}

/**
 * Describes whether a master could follow without executing blocks, as it must after a fork that it does not know.
 *
 * @param found the result of `probeChangeSources`
 */
export function changeSourcesFinding(
  found: {
    readonly proving: readonly string[]
    readonly failures: readonly ProofFailure[]
    readonly isStateUnchanged: boolean
  },
  profile: ClientProfile,
): Finding {
  const topic = 'without rules'
  if (found.isStateUnchanged)
    return {
      topic,
      status: 'unknown',
      text: 'not checked, because the latest block changes no state',
      remedy: 'run drover doctor again after a block with a transaction',
    }

  if (found.proving.length > 0)
    return {
      topic,
      status: 'ok',
      text: `an unknown fork would not stop the head. Without executing it, the latest block was proven by: ${found.proving.join(', ')}`,
    }

  const text = 'no source proves the latest block, so the head would stop at a block that cannot be executed'
  return { topic, status: 'limited', text, remedy: explainStop(found.failures, profile) }
}

/**
 * What a block costs the node with each change source, in the order of preference, when the master can prove
 * the changes on the trie of its local store. The keys are the names of the sources in
 * docs/internals/change-sources.md.
 */
const SOURCE_COSTS: Readonly<Record<string, string>> = {
  outcome: 'a second execution',
  keys: 'a witness, and a read of each account and slot that it uses',
  hints: 'a trace and a proof of each changed account, which is about eight imports',
}

/**
 * Describes the load that each block puts on the node if the master has no rules to execute it. This applies
 * only to reth, which can push each block's state changes to a subscriber as *chain notifications*.
 *
 * @param found.proving the change sources that have proven the latest block
 * @param found.refusal why there is no subscription to the notifications, if there is none
 */
export function notificationFindings(
  found: {
    readonly proving: readonly string[]
    readonly refusal: string | undefined
    readonly hasRules: boolean
  },
  profile: ClientProfile,
): Finding[] {
  const topic = 'state changes'
  const { proving, refusal, hasRules } = found
  const when = hasRules ? 'after an unknown fork' : 'without rules'

  if (refusal === undefined) {
    const text = `by chain notifications, so ${when} a block costs the node a witness, and nothing once the master has its local trie`
    return [{ topic, status: 'ok', text }]
  }

  const remedy = notificationsRemedy(profile)
  const cost = SOURCE_COSTS[proving.find((source) => source in SOURCE_COSTS) ?? '']
  if (remedy === undefined || cost === undefined) return []

  const text = `the node sends no chain notifications (${refusal}), so ${when} each block costs it ${cost}`
  if (hasRules) return [{ topic, status: 'ok', text: `${text}. To avoid that, ${remedy}` }]
  return [{ topic, status: 'limited', text, remedy }]
}

/** Describes the settings that replicas and gateways adopt from the node, if it has revealed any. */
export function settingsFindings(settings: ClientSettings): Finding[] {
  const limits = [
    ['gas cap', settings.gasCap],
    ['addresses per log filter', settings.logQueryLimit],
    ['log range', settings.logRangeLimit],
    ['calls per batch', settings.batchRequestLimit],
  ] as const
  const learned = limits
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => `${name} ${value === 0 ? 'unlimited' : value}`)
  if (learned.length === 0) return []

  const text = `${learned.join(', ')}. Other limits are options (docs/production/move-traffic.md)`
  return [{ topic: 'settings', status: 'ok', text }]
}

function heads(profile: ClientProfile): Finding {
  const topic = 'new heads'
  if (profile.heads === 'subscription') return { topic, status: 'ok', text: 'by subscription' }
  const text = 'by polling, so each block is seen a little later'
  return { topic, status: 'limited', text, remedy: remedyFor('subscription', profile) }
}

/**
 * Describes how a master would verify blocks: with witnesses, or else with proofs. If the node has the recent
 * blocks and state but serves neither, a master can still follow it, provided that it has a change source.
 */
function verification(profile: ClientProfile, hasChangeSource: boolean): Finding {
  const topic = 'verification'
  const { witness, notReadyReason } = profile
  if (notReadyReason !== undefined)
    return { topic, status: 'waiting', text: `a master waits for the node, because ${notReadyReason}` }

  if (!canStart(profile)) {
    const { problem, remedy } = explainNoState(profile)
    if (hasChangeSource && lacksOnlyExecutionState(profile))
      return {
        topic,
        status: 'limited',
        text: `${problem}, so blocks are not executed and the node serves traces, fees and some calls`,
        remedy,
      }
    return { topic, status: 'failed', text: problem, remedy }
  }

  if (witness.kind === 'offered') return { topic, status: 'ok', text: `with witnesses (${witness.method})` }
  if (witness.kind === 'unknown')
    return {
      topic,
      status: 'unknown',
      text: `probably with witnesses, but none could be fetched: ${witness.reason}`,
    }

  const text = `with eth_getProof, which is slower and loads the node more than witnesses (${witness.reason})`
  return { topic, status: 'limited', text, remedy: remedyFor('witness', profile) }
}

function proofs(profile: ClientProfile): Finding {
  const topic = 'proofs'
  const { stateproofs, head } = profile
  const text = describeRetention(stateproofs, head)
  if (isDeepEnough(stateproofs, head)) return { topic, status: 'ok', text }

  // Accept that the node serves proofs for only a few blocks, if its witnesses list the accounts and slots
  // that a block uses. Then neither a master nor a replica with the full state needs older proofs.
  const { witness } = profile
  if (stateproofs.kind === 'offered' && witness.kind === 'offered' && witness.hasKeys) {
    const needed = 'Only eth_getProof at older blocks needs more, and replicas while none has the full state'
    return { topic, status: 'ok', text: `${text}. ${needed}: for those, ${remedyFor('proofs', profile)}` }
  }

  const effects = [
    stateproofs.kind === 'refused'
      ? 'replicas cannot keep the state that they fetch on demand'
      : 'eth_getProof fails for older blocks',
    stateSourceOf(profile) === 'witness'
      ? 'a block whose witness is too large needs a replica with the full state, or else the feed skips it'
      : 'the feed skips blocks if the masters fall further behind',
  ]
  return {
    topic,
    status: 'limited',
    text: `${text}: ${effects.join(', and ')}`,
    remedy: remedyFor('proofs', profile),
  }
}

function state(profile: ClientProfile): Finding {
  const topic = 'state'
  const text = describeRetention(profile.state, profile.head)

  if (isDeepEnough(profile.state, profile.head)) return { topic, status: 'ok', text }
  const effect = 'the feed skips blocks if the masters fall further behind'
  return { topic, status: 'limited', text: `${text}: ${effect}`, remedy: remedyFor('state', profile) }
}

function fromGenesis({ blocks, head }: ClientProfile): Finding {
  const topic = 'verification'
  const text = 'on the local store, which --genesis fills'
  if (oldestAt(blocks, head) <= 1) return { topic, status: 'ok', text }
  return {
    topic,
    status: 'limited',
    text: `${text}, but the node lacks the first blocks, so a new cluster cannot execute the chain`,
    remedy: 'leave out --genesis to start at a recent block; or use a node that has all blocks',
  }
}

/**
 * Describes the node's block history. For receipts it shows the measured range (`storedReceipts`), because
 * the range that geth reports for `receipts` in `eth_capabilities` ends where its transaction index does.
 */
function history({ blocks, receipts, storedReceipts, tx, logs, head }: ClientProfile): Finding {
  const part = (name: string, retention: Retention | Refusal) =>
    `${name}: ${describeRetention(retention, head)}`
  // List an index only if it ends before the blocks do.
  const index = (name: string, retention: Retention | Refusal) =>
    oldestAt(retention, head) > oldestAt(blocks, head) ? [part(name, retention)] : []

  const text = [
    part('blocks', blocks),
    part('receipts', storedReceipts),
    ...index('transaction index', tx),
    // Skip the log index if `eth_capabilities` reports no range for it, in which case the probe has
    // substituted `receipts`.
    ...(logs === receipts ? [] : index('log index', logs)),
  ].join('; ')

  if (receipts.kind === 'offered') return { topic: 'history', status: 'ok', text }
  return { topic: 'history', status: 'limited', text: `${text}, so --block-history cannot backfill` }
}

function rawData(profile: ClientProfile): Finding {
  const topic = 'raw blocks'
  const { rawBlocks, rawReceipts } = profile

  if (rawBlocks !== 'none' && rawReceipts !== 'none')
    return { topic, status: 'ok', text: `blocks by ${rawBlocks}, receipts by ${rawReceipts}` }
  const text = 'not served, so debug_getRawBlock and debug_getRawReceipts fail for blocks that no replica has'
  return { topic, status: 'limited', text, remedy: remedyFor('debug', profile) }
}

/** Returns whether the node will still have today's head when that block is finalized. */
function isDeepEnough(retention: Retention | Refusal, head: number): boolean {
  return oldestAt(retention, head + FINALITY_DEPTH_BLOCKS) <= head
}

function describeRetention(retention: Retention | Refusal, head: number): string {
  if (retention.kind === 'refused') return `not served (${retention.reason})`

  const oldest = oldestAt(retention, head)
  const { window, isLowerBound } = retention
  if (window === undefined) return oldest === 0 ? 'for all blocks' : `from block ${oldest}`

  let qualifier = ''
  if (isLowerBound) qualifier = 'at least '
  else if (window === 0) qualifier = 'only '
  const depth = `${qualifier}for ${describeDepth(window)}`

  // Also name the oldest block if the node does not yet have as many blocks as it is set to keep, as after a
  // sync.
  const isFilled = oldest === 0 || oldest <= head - window + 1
  return isFilled ? depth : `from block ${oldest}, and later ${depth}`
}
