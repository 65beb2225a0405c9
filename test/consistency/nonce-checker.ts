/**
 * The part of the history checker that follows transactions. A receipt, a `latest` nonce and the error
 * `nonce too low` each prove that a block has used a nonce, and no later call may deny that. It assumes that no
 * reorg removes a transaction.
 */

export interface Transaction {
  readonly hash: string
  readonly sender: string
  readonly nonce: number
}

export type NonceObservation =
  /** A submission, with the message of its rejection. */
  | { readonly of: 'send'; readonly transaction: Transaction; readonly error: string | null }
  | {
      readonly of: 'receipt'
      readonly transaction: Transaction
      readonly includedIn: { readonly number: number; readonly hash: string } | null
    }
  | { readonly of: 'latestNonce' | 'pendingNonce'; readonly sender: string; readonly nonce: number }

type Violate = (kind: 'revealedButDenied' | 'invented', text: string) => void

/** A lower bound that rises over the history. */
class Floor {
  readonly #steps: { readonly entry: number; readonly value: number }[] = []

  /** Returns the bound for a call that was sent at entry `sentAt` and answered at entry `now`, after the others of its batch. */
  at(sentAt: number, now: number): number {
    return this.#steps.findLast(({ entry }) => entry < sentAt || entry === now)?.value ?? 0
  }

  raise(value: number, entry: number): void {
    if (value > (this.#steps.at(-1)?.value ?? 0)) this.#steps.push({ entry, value })
  }
}

export class NonceChecker {
  readonly #violate: Violate
  /** For each sender, the nonces that blocks have used, and those that blocks or accepted transactions have. */
  readonly #senders = new Map<string, { readonly used: Floor; readonly taken: Floor }>()
  /** The block of each transaction, according to a receipt or the reference node. */
  readonly #blocks = new Map<string, string>()
  /** Transactions that had no receipt although their nonce was used. That is correct if another one has used it. */
  readonly #denied = new Map<string, string>()

  constructor(violate: Violate) {
    this.#violate = violate
  }

  /** Checks one call. Pass the calls of a batch in their order. */
  read(observation: NonceObservation, sentAt: number, now: number): void {
    const { sender, nonce } = 'transaction' in observation ? observation.transaction : observation
    const floors = this.#senders.get(sender) ?? { used: new Floor(), taken: new Floor() }
    this.#senders.set(sender, floors)
    const used = floors.used.at(sentAt, now)
    const taken = floors.taken.at(sentAt, now)
    const markUsed = (count: number): void => {
      floors.used.raise(count, now)
      floors.taken.raise(count, now)
    }
    switch (observation.of) {
      case 'send': {
        const [isLow, next = 0] = /^nonce too low(?:: next nonce (\d+))?/.exec(observation.error ?? '') ?? []
        if (isLow) markUsed(Math.max(nonce + 1, Number(next)))
        else if (observation.error === null && nonce <= taken) floors.taken.raise(nonce + 1, now)
        return
      }
      case 'receipt': {
        const { transaction, includedIn } = observation
        if (includedIn !== null) {
          markUsed(nonce + 1)
          this.included(transaction.hash, includedIn.hash)
        } else if (nonce < used)
          this.#denied.set(
            transaction.hash,
            `no receipt of ${transaction.hash} at entry ${now}, after its nonce was used`,
          )
        return
      }
      case 'latestNonce':
        if (nonce < used) this.#violate('revealedButDenied', `${sender} has the nonce ${nonce} after ${used}`)
        return markUsed(nonce)
      case 'pendingNonce':
        if (nonce < taken)
          this.#violate(
            'revealedButDenied',
            `${sender} has the pending nonce ${nonce}, but ${taken} are taken`,
          )
    }
  }

  included(transaction: string, block: string): void {
    const known = this.#blocks.get(transaction) ?? block
    if (known !== block) this.#violate('invented', `${transaction} is in the blocks ${known} and ${block}`)
    this.#blocks.set(transaction, block)
  }

  /** Reports the denied receipts of the transactions that turned out to be included. */
  end(): void {
    for (const [hash, text] of this.#denied)
      if (this.#blocks.has(hash)) this.#violate('revealedButDenied', text)
    this.#denied.clear()
  }
}
