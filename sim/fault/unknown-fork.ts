/**
 * The `unknown-forks` scenario: the chain's fork, what each node offers, and what the operator does about
 * the fork. The operator changes one master or node at a time, and may leave some of them as they are.
 */
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { Consensus } from '#sim/client/consensus.ts'
import { configNaming, type Fork, FORK_CHANGES, hasReachedFork } from '#sim/client/fork.ts'
import { CONFIG, GENESIS_TIMESTAMP } from '#sim/client/genesis.ts'
import { CHANGE_SOURCES, type Offer, offers } from '#sim/client/offer.ts'
import { type Rhythm, secondsUntil } from '#sim/client/rhythm.ts'
import type { Cluster } from '#sim/cluster/cluster.ts'
import type { World } from '#sim/world/world.ts'

const KEYS = ['futureTime', 'futureBlock', 'future.first']
/** The fork's block, counted from the nodes' head at the start. An attached feed may start after it. */
const FORK_DISTANCE = { min: -5, max: 8 }
/** For the `gaps` scenario: forks whose blocks a local store cannot execute. */
const GAP_CHANGES = ['headerField', 'transactionType', 'secretCredit', 'deletion'] as const
const STEP_MS = { min: 100, max: 1_200 }

export class ForkPlan {
  readonly fork: Fork
  /** When the nodes' configs name the fork. With `later`, an upgrade adds the key once blocks after it are proven. */
  readonly naming: 'always' | 'later' | 'never'
  /** One for each node. */
  readonly offers: readonly Offer[]
  /**
   * `trust` sets `--trust-rules-at`. `upgrade` makes the node name the fork, which gives Drover the rules of Prague.
   */
  readonly #action: 'trust' | 'upgrade' | 'none'
  readonly #random: Prng
  /** The number of masters that the operator will change, and has changed. */
  readonly #planned: number
  #done = 0

  constructor(
    { masters, blocksBefore, ...rhythm }: Rhythm & Readonly<Record<'masters' | 'blocksBefore', number>>,
    random: Prng,
    { isForGaps = false } = {},
  ) {
    const change = random.pick(
      isForGaps ? GAP_CHANGES : ([...FORK_CHANGES, 'nothing', 'gas', 'deletion'] as const),
    )
    const key = change === 'prague' ? 'pragueTime' : random.pick(KEYS)
    const drawn = random.between(FORK_DISTANCE.min, FORK_DISTANCE.max)
    // A deletion happens only once, so it must be late enough to fall into the gap.
    const distance = isForGaps && change === 'deletion' ? 2 * FORK_DISTANCE.max : drawn
    const number = Math.max(2, blocksBefore + distance)
    const timestamp = GENESIS_TIMESTAMP + Math.max(1, secondsUntil(number, rhythm))
    this.fork = { change, key, at: key.endsWith('Time') ? timestamp : number }
    this.naming =
      change === 'prague' ? 'never' : random.pick(['always', 'always', 'later', 'never', 'never'] as const)
    this.#action =
      change === 'prague' || this.naming === 'later' ? 'upgrade' : random.pick(['trust', 'none'] as const)
    this.#planned = random.chance(0.6) ? masters : 1
    this.#random = random
    this.offers = Array.from({ length: masters }, () => {
      const first = random.pick(CHANGE_SOURCES)
      return {
        config: this.naming === 'always' ? configNaming(this.fork) : CONFIG,
        sources: CHANGE_SOURCES.filter(
          (source) => source === first || (isForGaps && source === 'snap') || random.chance(0.2),
        ),
        // The bytes of an unknown type cannot be rebuilt from JSON.
        servesRaw: random.chance(0.6) || change === 'transactionType' || change === 'headerField',
        isWithheld: false,
        lie: undefined,
      }
    })
  }

  /** Describes the plan for the first line of a trace. */
  describe(): string {
    const { change, key, at } = this.fork
    const sources = this.offers.map((offer) =>
      [...offer.sources, ...(offer.servesRaw ? ['raw'] : [])].join('+'),
    )
    return `, a fork of ${change} at ${key} ${at} (named: ${this.naming}), sources ${sources.join(' and ')}`
  }

  hasBegun(): boolean {
    return this.#done > 0
  }

  /** Reports whether every master now has the right rules, and a reason to trust them. */
  restoresRules(): boolean {
    const { change, key } = this.fork
    // A new section of the config ends the trust, even if its fork is harmless.
    if (this.naming === 'later' && key.includes('.')) return false
    return this.#done === this.offers.length && (change === 'nothing' || change === 'prague')
  }

  /** Starts the operator, who acts until `isOver`. */
  start(deps: OperatorDeps, isOver: () => boolean): void {
    const step = (): void => {
      if (isOver() || this.#done === this.#planned) return
      if (this.#isDue(deps)) this.#change(this.#done++, deps)
      deps.world.scheduler.after(this.#random.between(STEP_MS.min, STEP_MS.max), undefined, step)
    }
    if (this.#action !== 'none') step()
  }

  /** Ends all lies and outages, and enables snap/1 on each node whose sources are not enough. */
  heal(): void {
    for (const offer of this.offers) {
      Object.assign(offer, { isWithheld: false, lie: undefined })
      if (!offersCompleteSource(offer, this.fork)) offer.sources = [...offer.sources, 'snap']
    }
  }

  #isDue({ consensus, cluster }: OperatorDeps): boolean {
    if (this.naming !== 'later') return (consensus.canonical().head.forked?.age ?? 0) > 0
    return cluster.monitor.records().some(({ bytes }) => {
      const { body } = decodeRecord(bytes)
      const proven = body.kind === 'heartbeat' ? body.rules?.proven : undefined
      return proven !== undefined && hasReachedFork(this.fork, proven)
    })
  }

  #change(index: number, { consensus, cluster }: OperatorDeps): void {
    const master = cluster.masters[index]
    const client = cluster.clients[index]
    const offer = this.offers[index]
    if (master === undefined || client === undefined || offer === undefined) return
    if (this.#action === 'trust') {
      const at = cluster.masters[0]?.settings.trustRulesAt ?? consensus.canonical().head.number
      master.settings.trustRulesAt = at
      return master.process.killAndRestart(`is restarted with --trust-rules-at ${at}`)
    }
    offer.config = configNaming(this.fork)
    const upgraded = this.naming === 'later' ? client : master
    upgraded.process.killAndRestart(`is upgraded, and knows ${this.fork.key}`)
  }
}

interface OperatorDeps {
  readonly world: World
  readonly consensus: Consensus
  readonly cluster: Cluster
}

/** Reports whether a node has a source from which every block can be proven. */
export function offersCompleteSource(offer: Offer | undefined, { change }: Fork): boolean {
  if (offer === undefined || offer.lie !== undefined) return false
  return offer.sources.some((name) => offers(offer, name) && (name !== 'tracer' || change !== 'secretCredit'))
}
