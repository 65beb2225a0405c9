/**
 * The words for everything that can be wrong with a cluster, gravest first. The page, `drover status` and the alerts of Prometheus read
 * this table, so that an operator meets one sentence everywhere. Figures come as text: in an alert they are Prometheus' own templates.
 */
import type { DisputeReport } from '#link/codec/master-status.ts'
import type { Verdict } from './contract.ts'

export interface Figures {
  /** The members that it is about: `r1 and r2`. */
  readonly who: string
  readonly isOne: boolean
  /** What users see: `block 5,166`. */
  readonly head: string
  /** How far the client is ahead: `1,200 blocks`. */
  readonly ahead: string
  /** Time until they have caught up: `4 s`; null if unknown. */
  readonly left: string | null
  /** What fails while no client can be asked. */
  readonly refused: string
  /**
   * What fails once the client is far ahead. Empty except beside a running node, where replicas lack some
   * state.
   */
  readonly fading: string
  /** A condition in the words of telemetry/condition-table.ts: `the disk is full`, `no block is written …`, `make room …`. */
  readonly condition: { readonly says: string; readonly more: string; readonly remedy: string }
  /** What users notice: `No request failed in the last minute.`, or nothing if that is not known. */
  readonly unharmed: string
  /** `2 of 3 replicas answer.` */
  readonly answering: string
  /** A dev cluster restarts processes that exit. */
  readonly isDev: boolean
  /** Present if a master has reported it. */
  readonly dispute?: DisputeReport | undefined
}

export type Words = Omit<Verdict, 'since'>

export const TROUBLES = {
  gatewayGone: ({ isDev }) => ({
    level: 'bad',
    title: 'The gateway is gone',
    effect: 'Users get no answer from it. The replicas still answer at their own addresses.',
    advice: `${isDev ? 'Nothing: it is started again.' : 'Start it again.'} It needs no data for that.`,
  }),
  noBlockYet: () => ({
    level: 'watch',
    title: 'Waiting for the first block',
    effect: 'Requests are answered as soon as one replica has it.',
    advice: null,
  }),
  noReplica: () => ({
    level: 'bad',
    title: 'No replica can answer',
    effect: 'Users wait, then get an error.',
    advice: 'Look at the first replica’s log: what stops one often stops all.',
  }),
  mastersDiffer: ({ head, dispute }) => ({
    level: 'bad',
    title: 'Two masters differ about a block',
    effect: `The head stays at ${head}, whose state may be wrong. ${dispute?.text ?? 'The masters’ logs name both, and a key'}.`,
    advice: `Ask a client that you trust for that key. Then shut the wrong master out: drover fence MASTER --from ${dispute?.block ?? 'BLOCK'}.`,
  }),
  clientGone: ({ head, refused }) => ({
    level: 'bad',
    title: 'The execution client is gone',
    effect: `Users can read up to ${head}. No new block comes. ${refused}`,
    advice: 'Start the client again. The masters go on by themselves.',
  }),
  chainStill: ({ head }) => ({
    level: 'bad',
    title: 'The chain stands still',
    effect: `Users can read up to ${head}. Drover works: the client has no newer block.`,
    advice: 'Look at the execution client and at the consensus client beside it.',
  }),
  feedStill: ({ head, fading }) => ({
    level: 'bad',
    title: 'The feed stands still',
    effect: sentences(
      `Users can read up to ${head}, which grows old. A running master still takes transactions.`,
      fading,
    ),
    advice: 'Look at the feed host or the brokers: they may be gone, or their disk is full.',
  }),
  noMaster: ({ isOne, head, refused }) => ({
    level: 'bad',
    title: isOne ? 'The master is gone' : 'All masters are gone',
    effect: `Users can read up to ${head}, which grows old. ${refused}`,
    advice: 'Start one master: it goes on where the feed ends.',
  }),
  allImpaired: ({ who, head, condition: { says, more, remedy } }) => ({
    level: 'bad',
    title: `${who}: ${says}`,
    effect: sentences(sentence(more), `Users can read up to ${head}, which may grow old.`),
    advice: sentence(remedy),
  }),
  mastersRefuse: ({ isOne, head, fading }) => ({
    level: 'bad',
    title: isOne ? 'The master takes no new block' : 'The masters take no new block',
    effect: sentences(
      `Users can read up to ${head}, which grows old. Transactions still reach the client.`,
      fading,
    ),
    advice: 'A block may not equal its header, or the feed is slow: the masters’ logs name it.',
  }),
  mastersCatchUp: ({ head, ahead, left, fading }) => ({
    level: 'watch',
    title: `The masters catch up${timeLeft(left)}`,
    effect: sentences(`Users see ${head}, and the client is ${ahead} ahead.`, fading),
    advice: 'Wait. If the distance grows, the machine of the masters is too slow.',
  }),
  impaired: ({ who, unharmed, condition: { says, more, remedy } }) => ({
    level: 'watch',
    title: `${who}: ${says}`,
    effect: sentences(sentence(more), unharmed),
    advice: sentence(remedy),
  }),
  replicaGone: ({ who, isOne, unharmed, answering, isDev }) => {
    const goesOn = isOne ? 'goes on at the block it had' : 'go on at the blocks they had'
    return {
      level: 'watch',
      title: `${who} ${isOne ? 'is' : 'are'} gone`,
      effect: sentences(unharmed, answering),
      advice: isDev
        ? `Nothing: ${isOne ? 'it is' : 'they are'} started again, and ${goesOn}.`
        : `Start ${isOne ? 'it again: it' : 'them again: they'} ${goesOn}.`,
    }
  },
  replicaCatchesUp: ({ who, isOne, unharmed, answering, left }) => ({
    level: 'watch',
    title: `${who} ${isOne ? 'catches' : 'catch'} up${timeLeft(left)}`,
    effect: sentences(unharmed, answering),
    advice: left === null ? 'Wait. If the distance grows, the disk or the processor is too slow.' : null,
  }),
  oneMasterGone: ({ who, isOne, unharmed, isDev }) => ({
    level: 'watch',
    title: `${who} ${isOne ? 'is' : 'are'} gone`,
    effect: sentences(unharmed, 'Another master takes new blocks.'),
    advice: isDev ? 'Nothing: it is started again.' : 'Start it again before the other one fails.',
  }),
} as const satisfies Readonly<Record<string, (figures: Figures) => Words>>

export type Trouble = keyof typeof TROUBLES

/** What fails while the execution client cannot be asked. @param hasHoles some state is only there */
export function refusedWithoutClient(hasHoles: boolean): string {
  return hasHoles
    ? 'Transactions are refused, and so are reads that only the client can answer.'
    : 'Transactions are refused.'
}

/** geth keeps the states of this many newest blocks on default flags. */
const CLIENT_STATES = 128

/** @param ahead blocks of the client above the newest one here */
export function fadingState(hasHoles: boolean, ahead: number): string {
  if (!hasHoles) return ''
  return ahead >= CLIENT_STATES
    ? 'Reads of state that no replica has fail.'
    : `State that no replica has can be read until the client is ${CLIENT_STATES} blocks ahead.`
}

/** @param text without a capital letter and a full stop */
export function sentence(text: string): string {
  return text === '' ? '' : `${text.charAt(0).toUpperCase()}${text.slice(1)}.`
}

function timeLeft(left: string | null): string {
  return left === null ? '' : `: about ${left} left`
}

function sentences(...all: readonly string[]): string {
  return all.filter((one) => one !== '').join(' ')
}
