/**
 * The access list tracer behind `eth_createAccessList`, following geth's
 * eth/tracers/logger/access_list_tracer.go. It records every slot and every account that an instruction
 * references, even in reverted calls, except for the accounts that are always warm.
 */
import type { RunWatcher } from '#ethereum/revm/run-watcher.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'

export interface AccessListItem {
  readonly address: Uint8Array
  readonly storageKeys: readonly Uint8Array[]
}

export interface AccessWatcher {
  readonly touched: NonNullable<RunWatcher['touched']>
  /** Returns the list, sorted by address and then by key. */
  list(): AccessListItem[]
}

/**
 * Creates a watcher that collects an access list.
 *
 * @param given the transaction's own list, which is retained except for excluded accounts
 * @param excluded accounts that are always warm: the sender, the recipient, the precompiles and, from Prague
 *   on, the authorities. Such an account is still listed if its slots were read or written.
 */
export function watchAccess(given: readonly AccessListItem[], excluded: ReadonlySet<Hex>): AccessWatcher {
  const slots = new Map<Hex, Set<Hex>>()
  const slotsOf = (address: Hex): Set<Hex> => {
    const known = slots.get(address) ?? new Set<Hex>()
    slots.set(address, known)
    return known
  }

  for (const { address, storageKeys } of given) {
    if (excluded.has(toHex(address))) continue
    const keys = slotsOf(toHex(address))
    for (const key of storageKeys) keys.add(toHex(key))
  }

  return {
    touched: {
      account({ address, isNamed, slots }) {
        // `isNamed` means that an instruction has referenced the account or slot.
        const name = toHex(address)
        const named = slots.filter((slot) => slot.isNamed)
        if (named.length === 0 && (!isNamed || excluded.has(name))) return
        const keys = slotsOf(name)
        for (const { key } of named) keys.add(toHex(key))
      },
    },
    list: () =>
      [...slots].sort(byName).map(([address, keys]) => ({
        address: fromHex(address),
        storageKeys: [...keys].sort().map(fromHex),
      })),
  }
}

function byName([a]: readonly [Hex, unknown], [b]: readonly [Hex, unknown]): number {
  return a < b ? -1 : 1
}
