/** The facts about a master that its link tells: the head that it judges from the feed, its client's head, and leases over its client. */
import type { ConditionCode } from '#telemetry/condition-table.ts'
import type { StoreIdentity } from '#store/identity.ts'
import type { LinkHead } from '#link/codec/head.ts'
import type { Session } from '#master/session/session.ts'
import type { ReadBack } from '#master/feed/read-back.ts'

export interface OwnFacts {
  /** Resolves once this master has joined its feed. */
  readonly joined: Promise<StoreIdentity>
  /** Undefined before that. */
  now(): Facts | undefined
  /** Calls back after each change, until the returned function is called. */
  onChange(changed: () => void): () => void
}

export interface Facts {
  readonly isDraining: boolean
  readonly applied: number
  /** The newest heads that the feed decided, in order. */
  readonly decided: readonly LinkHead[]
  readonly clientNumber: number
  /** Blocks of the client below the highest decided head. */
  readonly behind: number
  /** The client may stall: a master beside it holds a lease, or has asked for one. */
  readonly isMaintained: boolean
  /** The client changes its state without a block. */
  readonly isForDevelopment: boolean
  /** The master that publishes first. */
  readonly leader: string | undefined
  readonly conditions: readonly ConditionCode[]
  readonly dispute?: Session['dispute']
}

export interface OwnStanding extends OwnFacts {
  join(identity: StoreIdentity, readBack: ReadBack): void
  changed(): void
}

export function createStanding(session: () => Session): OwnStanding {
  const joined = Promise.withResolvers<StoreIdentity>()
  const listeners = new Set<() => void>()
  let readBack: ReadBack | undefined
  return {
    joined: joined.promise,
    join(identity, its) {
      readBack = its
      joined.resolve(identity)
    },
    changed() {
      for (const listener of listeners) listener()
    },
    onChange(changed) {
      listeners.add(changed)
      return () => listeners.delete(changed)
    },
    now() {
      if (readBack === undefined) return undefined
      const { phase, maintaining, clientHead, options, isForDevelopment, conditions } = session()
      const clientNumber = clientHead?.number ?? 0
      const highest = readBack.heads()?.head.number ?? 0
      return {
        isDraining: phase === 'draining',
        isForDevelopment,
        leader: readBack.first(),
        conditions: conditions.all(),
        dispute: session().dispute,
        applied: (readBack.last()?.position ?? -1) + 1,
        decided: readBack.decided(),
        clientNumber,
        behind: Math.max(0, highest - clientNumber),
        isMaintained: maintaining || readBack.leases.open().some(({ client }) => client === options.clientId),
      }
    },
  }
}
