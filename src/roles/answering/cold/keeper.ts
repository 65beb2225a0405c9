/**
 * Fetches state that calls have missed, proves it, and keeps it in the base. The call itself does not wait: a master's
 * client answers it whole. The next call that reads the same state is answered here. A value is kept only from a block
 * at which its key was missed. At any later block the key may have changed, and an older snapshot would read the new value.
 */
import { fromHex, type Hex, toHex } from '#kernel/bytes.ts'
import { faultCode, messageOf } from '#kernel/fault.ts'
import { keccak256 } from '#core/keccak.ts'
import type { Logger } from '#ports/logger.ts'
import type { Counter } from '#ports/meter/meter.ts'
import type { Base, Found } from '#state/base/base.ts'
import { answeringLimits } from '#roles/answering/limits.ts'
import type { ColdKeys } from './cold-keys.ts'
import { provenAccount } from './proven-keys.ts'

const ACCOUNTS_MAX = answeringLimits.coldAccountsMax.value
const FETCHES_MAX = answeringLimits.coldFetchesMax.value
/** geth's limit of one eth_getProof. */
const SLOTS_MAX = 1_024

/** Asks an execution client; undefined where none can answer now. */
export type AskClient = (method: string, params: readonly unknown[]) => Promise<unknown>

export interface Keeper {
  /** Fetches the keys in the background. Above the limit they are dropped: a later call misses them again. */
  want(cold: ColdKeys): void
}

interface Wanted extends Omit<ColdKeys, 'keys'> {
  readonly address: Hex
  readonly slots: Set<Hex>
  isAccountMissed: boolean
}

export function createKeeper({
  base,
  ask,
  log,
  kept,
}: {
  readonly base: Pick<Base, 'keep'>
  readonly ask: AskClient
  readonly log: Logger
  readonly kept: Counter
}): Keeper {
  /** By address. The newest wish decides at which block: clients forget the state of old ones. */
  const waiting = new Map<Hex, Wanted>()
  let running = 0

  const fetch = async (wanted: Wanted): Promise<void> => {
    const { first, block, stateRoot, address, slots, isAccountMissed } = wanted
    const at = { blockHash: block }
    const asked = [...slots]
    const proof = await ask('eth_getProof', [address, asked, at])
    if (proof === undefined) return
    const { found, codeHash } = provenAccount(proof, { stateRoot, address, slots: asked })
    const code = codeHash && (await fetchCode(ask, [address, at], codeHash))
    const missed = found.filter(({ kind }) => kind !== 'account' || isAccountMissed)
    base.keep(first, code ? [...missed, code] : missed)
    kept.add(missed.length)
  }
  const next = (): void => {
    while (running < FETCHES_MAX) {
      const [wanted] = waiting.values()
      if (wanted === undefined) return
      waiting.delete(wanted.address)
      running++
      fetch(wanted)
        .catch((thrown: unknown) => {
          if (faultCode(thrown) === undefined) throw thrown
          log.warn('state from before the feed could not be kept', {
            address: wanted.address,
            why: messageOf(thrown),
          })
        })
        .finally(() => {
          running--
          next()
        })
    }
  }
  return {
    want({ keys, ...place }) {
      for (const key of keys) {
        const { address } = key
        let wanted = waiting.get(address)
        if (wanted === undefined && waiting.size >= ACCOUNTS_MAX) continue
        if (wanted?.block !== place.block)
          waiting.set(address, (wanted = { ...place, address, slots: new Set(), isAccountMissed: false }))
        if (key.kind === 'account') wanted.isAccountMissed = true
        if (key.kind === 'slot' && wanted.slots.size < SLOTS_MAX) wanted.slots.add(key.slot)
      }
      next()
    },
  }
}

async function fetchCode(
  ask: AskClient,
  params: readonly unknown[],
  codeHash: Hex,
): Promise<Found | undefined> {
  const text = await ask('eth_getCode', params)
  if (typeof text !== 'string' || !/^0x([0-9a-f]{2})*$/.test(text)) return undefined
  const code = fromHex(text)
  const hash = keccak256(code)
  return toHex(hash) === codeHash ? { kind: 'code', hash, code } : undefined
}
