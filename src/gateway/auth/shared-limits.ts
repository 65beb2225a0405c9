/**
 * The limits of API keys in a gateway of several processes (docs/reference/gateway-processes.md). The primary has the token bucket and
 * the WebSocket count that are enforced, and a worker asks it to confirm what its own copy of an account has admitted.
 *
 * A worker's bucket lacks what the others have spent since the primary's last reply, so it never holds less than the
 * primary's, and the worker can reject on its own. Each reply also grants a small allowance, which the worker may spend
 * without asking and reports afterwards. All allowances together are at most an eighth of the bucket, and shrink with it.
 */
import type { Clock } from '#base/io/clock.ts'
import { NO_SOCKET, overRate, type Rejection } from '#gateway/rate-limit/rate-limiter.ts'
import type { Account } from '#gateway/rate-limit/token-bucket.ts'
import type { AccountId, Accounts } from './accounts.ts'

const ALLOWANCE_SHARE = 1 / 8
const ALLOWANCE_MS = 500

/** What a worker has used of an account. */
export interface Spending extends AccountId {
  /** Units since its last report. */
  readonly spent: number
  /** Its WebSockets, including those that are being opened. */
  readonly sockets: number
}

export interface Claim {
  readonly units: number
  readonly isSocket: boolean
  /** The account's WebSockets at other gateways. */
  readonly socketsElsewhere?: number
}

export interface ClaimReply {
  /** The time until the units can be paid; 0 if they were. */
  readonly waitMs: number
  readonly hasTooManySockets: boolean
  readonly unitsLeft: number
  readonly allowance: number
}

interface Tab {
  spent: number
  allowance: number
  untilMs: number
}

/** A worker's side. */
export class SharedLimits {
  readonly #tabs = new Map<Account, Tab>()
  readonly #deps

  constructor(deps: {
    readonly clock: Clock
    readonly claim: (claim: Spending & Claim) => Promise<ClaimReply>
    readonly report: (spending: Spending) => void
  }) {
    this.#deps = deps
  }

  /**
   * Confirms a cost that the account has already paid in this process. Returns undefined if the primary need not be
   * asked, and otherwise a promise of its rejection, if any.
   */
  confirm(account: Account, claim: Claim): Promise<Rejection | undefined> | undefined {
    const { rate, sockets } = account.terms
    const isCounted = claim.isSocket && sockets !== undefined
    if (rate === undefined && !isCounted) return undefined
    const tab = this.#tabOf(account)
    if (isCounted || claim.units > tab.allowance || this.#deps.clock.nowMs() >= tab.untilMs)
      return this.#ask(account, claim)
    tab.allowance -= claim.units
    tab.spent += claim.units
    return undefined
  }

  /** Records units that are due even though their request was rejected. */
  spend(account: Account, units: number): void {
    if (units > 0 && account.terms.rate !== undefined) this.#tabOf(account).spent += units
  }

  socketsChanged(account: Account): void {
    this.#deps.report(this.#settle(account))
  }

  /** Returns what has not been reported yet. Call it regularly, because it also forgets idle accounts. */
  takeSpending(): Spending[] {
    const nowMs = this.#deps.clock.nowMs()
    const all: Spending[] = []
    for (const [account, { spent, untilMs }] of this.#tabs) {
      if (spent > 0) all.push(this.#settle(account))
      if (nowMs >= untilMs) this.#tabs.delete(account)
    }
    return all
  }

  async #ask(account: Account, claim: Claim): Promise<Rejection | undefined> {
    const reply = await this.#deps.claim({ ...this.#settle(account), ...claim })
    const nowMs = this.#deps.clock.nowMs()
    account.setUnits(reply.unitsLeft, nowMs)
    Object.assign(this.#tabOf(account), { allowance: reply.allowance, untilMs: nowMs + ALLOWANCE_MS })
    if (reply.hasTooManySockets) return NO_SOCKET
    return reply.waitMs === 0 ? undefined : overRate(account, reply.waitMs)
  }

  #settle(account: Account): Spending {
    const { name, address, sockets } = account
    const tab = this.#tabs.get(account)
    const spent = tab?.spent ?? 0
    if (tab !== undefined) tab.spent = 0
    return { name, address, spent, sockets: sockets.size }
  }

  #tabOf(account: Account): Tab {
    let tab = this.#tabs.get(account)
    if (tab === undefined) this.#tabs.set(account, (tab = { spent: 0, allowance: 0, untilMs: -Infinity }))
    return tab
  }
}

/** The primary's side. Workers are identified by their index. */
export class LimitAuthority {
  /** For each worker, its number of WebSockets by account. */
  readonly #sockets: readonly Map<string, number>[]
  readonly #accounts: Accounts
  readonly #clock: Clock

  constructor(workers: number, deps: { readonly accounts: Accounts; readonly clock: Clock }) {
    this.#sockets = Array.from({ length: workers }, () => new Map())
    this.#accounts = deps.accounts
    this.#clock = deps.clock
  }

  report(worker: number, spending: Spending): void {
    const account = this.#accounts.find(spending)
    if (account !== undefined) this.#debit(account, spending.spent)
    const counts = this.#sockets[worker]
    if (spending.sockets === 0) counts?.delete(keyOf(spending))
    else counts?.set(keyOf(spending), spending.sockets)
  }

  claim(worker: number, claim: Spending & Claim): ClaimReply {
    this.report(worker, claim)
    const account = this.#accounts.find(claim)
    // The key was removed a moment ago.
    if (account === undefined) return { waitMs: 0, hasTooManySockets: false, unitsLeft: 0, allowance: 0 }
    const hasTooManySockets =
      claim.isSocket &&
      this.#socketsOf(claim) + (claim.socketsElsewhere ?? 0) > (account.terms.sockets ?? Infinity)
    const waitMs = account.waitMs(claim.units, this.#clock.nowMs())
    if (waitMs === 0 && !hasTooManySockets) this.#debit(account, claim.units)
    else if (claim.isSocket) this.report(worker, { ...claim, spent: 0, sockets: claim.sockets - 1 })
    const allowance = Math.max(0, Math.floor((account.units * ALLOWANCE_SHARE) / this.#sockets.length))
    return { waitMs, hasTooManySockets, unitsLeft: account.units, allowance }
  }

  workerExited(worker: number): void {
    this.#sockets[worker]?.clear()
  }

  #socketsOf(account: AccountId): number {
    return this.#sockets.reduce((sum, counts) => sum + (counts.get(keyOf(account)) ?? 0), 0)
  }

  #debit(account: Account, units: number): void {
    account.waitMs(0, this.#clock.nowMs()) // refills the bucket
    account.pay(units)
  }
}

function keyOf({ name, address }: AccountId): string {
  return address === undefined ? name : `${name} ${address}`
}
