/**
 * Conditions in which a member of the cluster does less than the others expect of it. This table is the only
 * source of their texts. `/ready`, the gauge `drover_<role>_condition`, the log and `drover status` all read
 * it, so that an operator sees the same name everywhere.
 */
export interface Condition {
  /** The log's line when it begins, and the answer of `/ready`. */
  readonly says: string
  /** The log's line when it is over. */
  readonly over: string
  readonly remedy: string
  /** `away`: `/ready` is 503, so that load balancers ask other members. */
  readonly ready: 'ready' | 'away'
  /** Of the log's first line. */
  readonly level: 'error' | 'warn' | 'info'
}

export const CONDITIONS = {
  'replica/catching-up': {
    says: 'the end of the feed has not been reached yet',
    over: 'at the end of the feed; serving',
    remedy: 'wait: the log says how far it is',
    ready: 'away',
    level: 'info',
  },
  'replica/behind': {
    says: 'applying is behind the feed',
    over: 'applying is level with the feed again',
    remedy: 'it catches up by itself; if it does not, look at the load of the machine and its disk',
    ready: 'away',
    level: 'warn',
  },
  'replica/bad-frame': {
    says: 'applying has stopped below a bad frame',
    over: 'applying goes on',
    remedy:
      'read the reason in the log; fence the master of the frame, or with a corrected release remove the folder of the store',
    ready: 'away',
    level: 'error',
  },
  'store/disk-low': {
    says: 'the disk is full: no block is written until there is room',
    over: 'the disk has room again: blocks are written',
    remedy: 'make room: it goes on by itself',
    ready: 'away',
    level: 'error',
  },
  'copy/stalled': {
    says: 'the copy of the state does not go on: the execution client answers for what is missing',
    over: 'the copy of the state goes on',
    remedy: 'the log of the replica has the reason; it tries again by itself',
    ready: 'ready',
    level: 'warn',
  },
  'feed/away': {
    says: 'the feed cannot be reached or refuses: it is tried again until it answers',
    over: 'the feed answers again',
    remedy: 'the log has the reason; look at the feed host or the brokers, and at the network between',
    ready: 'ready',
    level: 'warn',
  },
  'feed/silent': {
    says: 'the feed is silent: no record of any master comes',
    over: 'the feed is heard again',
    remedy: 'look at the masters, and at the feed host or the brokers',
    ready: 'ready',
    level: 'warn',
  },
  'feed/stale': {
    says: 'the feed has been silent for longer than --stale-after: this replica leaves until it hears it again',
    over: 'the feed has been heard for a while: this replica comes back',
    remedy: 'look at the masters, and at the feed host or the brokers',
    ready: 'away',
    level: 'error',
  },
  'feed/short': {
    says: 'the feed covers this store for a short time only: stopped for longer it is lost',
    over: 'the feed covers this store for long enough again',
    remedy: 'do not stop this replica for long, and let the feed keep more',
    ready: 'ready',
    level: 'warn',
  },
  'feed/disputed': {
    says: 'two masters differ about a block: the head stands still until one is fenced',
    over: 'no block is disputed any more',
    remedy: 'drover status names both masters and a key: ask a client that you trust, then run drover fence',
    ready: 'ready',
    level: 'error',
  },
  'feed/unagreed': {
    says: 'too few masters confirm new blocks: the head waits for as many clients as --master-quorum requires',
    over: 'new blocks no longer wait for other masters',
    remedy: 'look at the other masters and their clients; masters with the same --client-id count once',
    ready: 'ready',
    level: 'error',
  },
  'memory/short': {
    says: 'memory is short: new requests are refused until there is more',
    over: 'memory is enough again',
    remedy: 'give the process more memory, or add replicas',
    ready: 'ready',
    level: 'error',
  },
  'gateway/head-held': {
    says: 'the served head stands still though a later one is there',
    over: 'the served head moves again',
    remedy: 'compare the releases and options of the replicas: the log of the gateway has the reason',
    ready: 'ready',
    level: 'error',
  },
  'gateway/feed-missing': {
    says: 'the linked replicas do not have the head that the gateways serve',
    over: 'the served head is no longer missing among the linked replicas',
    remedy: 'give all gateways the same replicas. If that feed is gone for good, run drover switch --force',
    ready: 'away',
    level: 'error',
  },
  'gateway/no-grant': {
    says: 'the gateway gets no read grant, so it cannot share the head of the others',
    over: 'the gateway gets read grants again',
    remedy:
      'check the quorum of the control store, and that each gateway reaches the --group-listen of the others',
    ready: 'away',
    level: 'error',
  },
  'maintenance/long': {
    says: 'maintenance of an execution client goes on for longer than was said',
    over: 'no maintenance takes too long any more',
    remedy: 'drover maintain --status shows whose it is',
    ready: 'ready',
    level: 'warn',
  },
  'chain/stalled': {
    says: 'the chain stands still: masters are heard, and none has a new block',
    over: 'the chain no longer counts as stalled',
    remedy: 'look at the execution clients and their consensus clients',
    ready: 'ready',
    level: 'warn',
  },
  'master/client-away': {
    says: 'the execution client does not answer',
    over: 'the execution client answers again',
    remedy: 'look at the execution client, and at --client',
    ready: 'away',
    level: 'warn',
  },
  'master/client-behind': {
    says: "the execution client is behind the cluster's head",
    over: 'the execution client no longer counts as behind',
    remedy: 'look at its consensus client and its peers; --engine and --peer-clients help it',
    ready: 'away',
    level: 'warn',
  },
  'master/block-refused': {
    says: 'a block of the execution client is refused: this master publishes nothing above it',
    over: 'the blocks of the execution client are taken again',
    remedy: 'the log names the block and the reason; compare the rules of the chain with those of the client',
    ready: 'ready',
    level: 'warn',
  },
  'fork/ahead': {
    says: 'the chain has scheduled a fork that this release does not know',
    over: 'no unknown fork is ahead any more',
    remedy: 'upgrade drover before the fork, replicas first; drover status has its name and date',
    ready: 'ready',
    level: 'warn',
  },
  'fork/stopped': {
    says: 'a master has stopped before a fork that its release does not know: the last block before it is served',
    over: 'blocks no longer wait at a fork',
    remedy: 'upgrade drover, replicas first; stores and feed are kept',
    ready: 'ready',
    level: 'error',
  },
  'fork/passed': {
    says: 'the head is past a fork that this release does not know: execution clients answer calls, fees, transactions and receipts',
    over: 'the rules of the head are known again',
    remedy: 'upgrade this replica; its store is kept',
    ready: 'ready',
    level: 'error',
  },
  'client/state-changed': {
    says: 'a client for development has changed its state without a block: it answers the reads that differ',
    over: 'the state of the client for development is that of its blocks again, as far as it was read',
    remedy: 'nothing: replicas learn the new state with the next block that changes it',
    ready: 'ready',
    level: 'info',
  },
} as const satisfies Readonly<Record<string, Condition>>

export type ConditionCode = keyof typeof CONDITIONS

const CODES = Object.keys(CONDITIONS) as readonly ConditionCode[]

/** Users see the first of these that holds: in `/ready`, and in the header X-Drover-Condition of each answer. */
export const SHOWN_CONDITIONS: readonly ConditionCode[] = ['fork/stopped', 'fork/passed']

/** Undefined for a code of another release. */
export function conditionOf(code: string): Condition | undefined {
  return Object.hasOwn(CONDITIONS, code) ? CONDITIONS[code as ConditionCode] : undefined
}

/** For a person, with the remedy. */
export function conditionText(code: string): string {
  const found = conditionOf(code)
  return found === undefined ? code : `${found.says} (${code}): ${found.remedy}`
}

/** One bit for each, for numbers that threads share. */
export function conditionBits(codes: readonly ConditionCode[]): number {
  return codes.reduce((bits, code) => bits | (1 << CODES.indexOf(code)), 0)
}

export function conditionsIn(bits: number): readonly ConditionCode[] {
  return CODES.filter((_, at) => (bits & (1 << at)) !== 0)
}

/**
 * The text of a 503 response from `/ready`. The `away` conditions come first, then the others, which may be
 * their cause. For example, a replica with a wrong secret never catches up, because it cannot reach the feed.
 */
export function whyAway(codes: readonly string[]): string | undefined {
  const isAway = (code: string): boolean => conditionOf(code)?.ready === 'away'
  if (!codes.some(isAway)) return undefined
  const all = new Set([...codes.filter(isAway), ...codes])
  return [...all].map(conditionText).join('\n')
}

/** The condition that a gateway shows: the first that any of its replicas shows. */
export function createShownCondition() {
  const members = new Map<string, ConditionCode>()
  let shown: ConditionCode | undefined
  return {
    now: () => shown,
    heard(member: string, codes: readonly string[] = []): void {
      const own = SHOWN_CONDITIONS.find((code) => codes.includes(code))
      if (own === members.get(member)) return
      if (own === undefined) members.delete(member)
      else members.set(member, own)
      shown = SHOWN_CONDITIONS.find((code) => [...members.values()].includes(code))
    },
  }
}
