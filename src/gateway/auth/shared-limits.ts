/**
 * Enforces the limits of API keys in a gateway of several *workers*, the threads that serve requests, with the help
 * of its main thread (docs/reference/gateway-processes.md). An *account* has the token bucket and
 * the WebSocket count of one key, or of one address without a key. A request's cost is measured in *units*,
 * each of which takes one token.
 *
 * The main thread has the authoritative accounts. A worker first checks a request against its own copy of the
 * account, and then asks the main thread to confirm it.
 *
 * A worker's bucket omits what other workers have spent since the main thread's last reply. It therefore never
 * has fewer tokens than the main thread's, and the worker can reject a request without asking. Each reply also
 * grants a small allowance, which the worker may spend without asking and reports afterwards. All allowances
 * together are at most an eighth of the tokens that are left.
 */
import type { Clock } from '#base/io/clock.ts'
import { NO_SOCKET, overRate, type Rejection } from '#gateway/rate-limit/rate-limiter.ts'
import type { Account } from '#gateway/rate-limit/token-bucket.ts'
import type { AccountId, Accounts } from './accounts.ts'

/** The share of a bucket's tokens that is divided among the workers as allowances. */
const ALLOWANCE_SHARE = 1 / 8
/** How long an allowance is valid. */
const ALLOWANCE_MS = 500

/** What a worker has used of an account. */
export interface Spending extends AccountId {
  /** The units that the worker has spent since its last report. */
  readonly spent: number
  /** The account's WebSockets at the worker, including those that are being opened. */
  readonly sockets: number
}

/** A worker's request to the main thread to confirm the cost of a JSON-RPC request, or of a new WebSocket. */
export interface Claim {
  readonly units: number
  readonly isSocket: boolean
  /** The account's WebSockets at other gateways. */
  readonly socketsElsewhere?: number
}

export interface ClaimReply {
  /** The time until the bucket has enough tokens, or 0 if it has them now. */
  readonly waitMs: number
  readonly hasTooManySockets: boolean
  /** The tokens that are left in the main thread's bucket. */
  readonly unitsLeft: number
  /** The units that the worker may now spend without asking. */
  readonly allowance: number
}

/** A worker's record of one account. */
interface Ledger {
  /** The units that have not been reported to the main thread yet. */
  spent: number
  /** The units that may still be spent without asking, until `untilMs`. */
  allowance: number
  untilMs: number
}

/** The worker's side of the protocol: it spends allowances, and asks the main thread for anything beyond them. */
export class SharedLimits {
  readonly #ledgers = new Map<Account, Ledger>()
  readonly #deps

  constructor(deps: {
    readonly clock: Clock
    readonly claim: (claim: Spending & Claim) => Promise<ClaimReply>
    readonly report: (spending: Spending) => void
  }) {
    this.#deps = deps
  }

  /**
   * Confirms a cost that this worker has already deducted from its own bucket. Returns undefined if the
   * main thread need not be asked. Otherwise returns a promise of the main thread's rejection, which resolves to
   * undefined if it agrees.
   */
  confirm(account: Account, claim: Claim): Promise<Rejection | undefined> | undefined {
    const { rate, sockets } = account.terms
    const isLimitedSocket = claim.isSocket && sockets !== undefined
    if (rate === undefined && !isLimitedSocket) return undefined

    const ledger = this.#ledgerOf(account)
    if (isLimitedSocket || claim.units > ledger.allowance || this.#deps.clock.nowMs() >= ledger.untilMs)
      return this.#ask(account, claim)

    ledger.allowance -= claim.units
    ledger.spent += claim.units
    return undefined
  }

  /** Records units that need no confirmation, such as the cost of a rejected request, for the next report. */
  spend(account: Account, units: number): void {
    if (units > 0 && account.terms.rate !== undefined) this.#ledgerOf(account).spent += units
  }

  /** Reports the account's new number of WebSockets to the main thread at once. */
  socketsChanged(account: Account): void {
    this.#deps.report(this.#takeSpendingOf(account))
  }

  /** Returns what has not been reported yet. Call it regularly, because it also forgets idle accounts. */
  takeSpending(): Spending[] {
    const nowMs = this.#deps.clock.nowMs()
    const all: Spending[] = []
    for (const [account, { spent, untilMs }] of this.#ledgers) {
      if (spent > 0) all.push(this.#takeSpendingOf(account))
      if (nowMs >= untilMs) this.#ledgers.delete(account)
    }
    return all
  }

  /** Sends a claim to the main thread, and adopts the bucket level and the allowance of its reply. */
  async #ask(account: Account, claim: Claim): Promise<Rejection | undefined> {
    const reply = await this.#deps.claim({ ...this.#takeSpendingOf(account), ...claim })

    const nowMs = this.#deps.clock.nowMs()
    account.setUnits(reply.unitsLeft, nowMs)
    const ledger = this.#ledgerOf(account)
    ledger.allowance = reply.allowance
    ledger.untilMs = nowMs + ALLOWANCE_MS

    if (reply.hasTooManySockets) return NO_SOCKET
    return reply.waitMs === 0 ? undefined : overRate(account, reply.waitMs)
  }

  /** Returns the unreported spending of one account, and resets it. */
  #takeSpendingOf(account: Account): Spending {
    const { name, address, sockets } = account
    const ledger = this.#ledgers.get(account)
    const spent = ledger?.spent ?? 0
    if (ledger !== undefined) ledger.spent = 0
    return { name, address, spent, sockets: sockets.size }
  }

  #ledgerOf(account: Account): Ledger {
    let ledger = this.#ledgers.get(account)
    if (ledger === undefined) {
      ledger = { spent: 0, allowance: 0, untilMs: -Infinity }
      this.#ledgers.set(account, ledger)
    }
    return ledger
  }
}

/**
 * The main thread's side of the protocol: it keeps the authoritative counts. Workers are identified by their
 * index.
 */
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

  /** Deducts what a worker has spent, and records its number of WebSockets. */
  report(worker: number, spending: Spending): void {
    const account = this.#accounts.find(spending)
    if (account !== undefined) this.#debit(account, spending.spent)

    const counts = this.#sockets[worker]
    if (spending.sockets === 0) counts?.delete(keyOf(spending))
    else counts?.set(keyOf(spending), spending.sockets)
  }

  /** Decides whether a worker's claim is within the account's limits, and charges the account if it is. */
  claim(worker: number, claim: Spending & Claim): ClaimReply {
    this.report(worker, claim)
    const account = this.#accounts.find(claim)

    // Accept the claim if the key has just been removed, because there is no account left to check it
    // against.
    if (account === undefined) return { waitMs: 0, hasTooManySockets: false, unitsLeft: 0, allowance: 0 }

    const hasTooManySockets =
      claim.isSocket &&
      this.#socketsOf(claim) + (claim.socketsElsewhere ?? 0) > (account.terms.sockets ?? Infinity)
    const waitMs = account.waitMs(claim.units, this.#clock.nowMs())
    if (waitMs === 0 && !hasTooManySockets) {
      this.#debit(account, claim.units)
    } else if (claim.isSocket) {
      // Stop counting the rejected WebSocket, which the claim's own report has included.
      this.report(worker, { ...claim, spent: 0, sockets: claim.sockets - 1 })
    }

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
