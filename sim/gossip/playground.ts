/**
 * Simulation behind the gossip playground, without its UI. A seed and a script of actions produce a list of
 * states ("moments") that is identical in every JavaScript engine, so the UI steps back simply by rendering
 * an earlier moment.
 */
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { PEER_OPTIONS } from '#cluster/gossip/hyparview/messages.ts'
import { nodeWith } from './grow.ts'
import { type Message, World } from './world.ts'

export const NODES_MAX = 26
/** Small views, so that a drawing of ten nodes is not a full mesh. */
const OPTIONS = { ...PEER_OPTIONS, activeMax: 3, passiveMax: 6, activeWalk: 3, passiveWalk: 2 }
/** The example network from Oren Eini's "Gossip much?" articles. Its root is F. */
const ARTICLE_LINKS = ['FE', 'FG', 'FJ', 'EG', 'EI', 'GH', 'JI', 'IH', 'HC', 'CB', 'CA', 'BD', 'BA', 'AD']
const HOP_MS = 10
const SLOW_HOP_MS = 400

export interface Script {
  readonly seed: string
  readonly preset: 'article' | 'one node'
  /**
   * In `article` mode, when two payloads cross at equal depth, only one is pruned per broadcast, as in the
   * article.
   */
  readonly mode: 'tree' | 'flood' | 'article'
  readonly actions: readonly Action[]
}

/**
 * A user action. For `add`, `node` is the contact node. `slow` toggles, so it makes a slow node fast again.
 */
export interface Action {
  readonly kind: 'add' | 'broadcast' | 'kill' | 'slow' | 'cycle'
  readonly node: number
}

export interface Moment {
  /** Index of the action that led to this moment, or −1 for the initial state. */
  readonly action: number
  readonly log: readonly string[]
  readonly sent: readonly Message[]
  readonly nodes: readonly NodeView[]
  /**
   * Message counts of each broadcast so far. As in the article, the caller's message to the origin counts as
   * the first.
   */
  readonly broadcasts: readonly Readonly<
    Record<'payloads' | 'ihave' | 'prune' | 'graft' | 'reached', number>
  >[]
}

interface NodeView extends Readonly<Record<'active' | 'passive' | 'lazy', readonly number[]>> {
  readonly state: 'dead' | 'slow' | 'well'
  readonly isReached: boolean
}

export function nameOf(node: number): string {
  return String.fromCharCode(65 + node)
}

export function play(script: Script): Moment[] {
  const playback = new Playback(script)
  const moments = [playback.moment(-1, [])]
  for (const [index, action] of script.actions.entries()) {
    playback.act(action)
    moments.push(playback.moment(index, [`${action.kind} ${nameOf(action.node)}`]))
    while (playback.world.advance()) {
      const moment = playback.moment(index, [])
      if (moment.sent.length > 0 || JSON.stringify(moment.nodes) !== JSON.stringify(moments.at(-1)?.nodes))
        moments.push(moment)
    }
  }
  return moments
}

class Playback {
  readonly world: World
  readonly #prng: Prng
  readonly #mode: Script['mode']
  readonly #slow = new Set<number>()
  /** Sender and receiver of each prune that `article` mode drops. */
  readonly #unpruned = new Set<string>()
  readonly #sent: Message[] = []
  readonly #counts: World['counts'][] = []
  #origin = 0

  constructor({ seed, preset, mode }: Script) {
    const prng = (this.#prng = createPrng(seed))
    const all = Array.from({ length: preset === 'article' ? 10 : 1 }, (_, node) => node)
    const nodes = all.map((self) => {
      const links = preset === 'article' ? ARTICLE_LINKS.filter((link) => link.includes(nameOf(self))) : []
      const active = links.map((link) => link.replace(nameOf(self), '').charCodeAt(0) - 65)
      return nodeWith(self, { active, passive: all, options: OPTIONS }, prng)
    })
    this.#mode = mode
    this.world = new World(nodes, prng, {
      contact: () => prng.pick(this.world.liveNodes()),
      delayMs: (message) => this.#delayOf(message),
    })
  }

  act({ kind, node }: Action): void {
    const { world } = this
    const next = world.nodes.length
    if (kind === 'cycle') world.triggerAll('cycle').triggerAll('probe')
    else if (kind === 'kill') world.kill([node], 'breakingLinks')
    else if (kind === 'slow') this.#slow[this.#slow.has(node) ? 'delete' : 'add'](node)
    else if (kind === 'broadcast') this.#counts.push(world.broadcast((this.#origin = node)).counts)
    else if (next < NODES_MAX) {
      world.add(nodeWith(next, { active: [], options: OPTIONS }, this.#prng))
      world.after(1, next, { kind: 'contactFound', peer: node })
    }
  }

  moment(action: number, lines: readonly string[]): Moment {
    const { nodes, counts, nowMs } = this.world
    const sent = this.#sent.splice(0)
    return {
      action,
      sent,
      log: [
        ...lines,
        ...sent.map(({ from, to, kind }) => `${nowMs} ms ${nameOf(from)}→${nameOf(to)} ${kind}`),
      ],
      nodes: nodes.map(({ peers, trees }, node) => ({
        active: [...peers.active],
        passive: [...peers.passive],
        lazy: trees.lazyIn(String(this.#origin)),
        state: this.#stateOf(node),
        isReached: counts.reached.has(node),
      })),
      broadcasts: this.#counts.map(({ sent: { gossip = 0, ihave = 0, prune = 0, graft = 0 }, reached }) => ({
        payloads: 1 + gossip,
        ihave,
        prune,
        graft,
        reached: reached.size,
      })),
    }
  }

  #stateOf(node: number): NodeView['state'] {
    if (this.world.dead.has(node)) return 'dead'
    return this.#slow.has(node) ? 'slow' : 'well'
  }

  #delayOf(message: Message): number | undefined {
    const { kind, from, to } = message
    if (kind === 'prune' && (this.#mode === 'flood' || this.#unpruned.delete(`${from} ${to}`))) {
      const { sent } = this.world.counts
      sent.prune = (sent.prune ?? 1) - 1
      return undefined
    }
    const crosses =
      kind === 'gossip' && this.#sent.some((one) => one.kind === kind && one.from === to && one.to === from)
    if (crosses && this.#mode === 'article') this.#unpruned.add(`${Math.min(from, to)} ${Math.max(from, to)}`)
    this.#sent.push(message)
    return this.#slow.has(from) || this.#slow.has(to) ? SLOW_HOP_MS : HOP_MS
  }
}
