/**
 * Lists the keys that a block reads, from its block access list (EIP-7928). The list need not be trusted:
 * executing the block rebuilds it, and its hash is then compared with the header.
 */
import type { Header } from '#ethereum/chain/header/header.ts'
import { KeySet } from '#ethereum/chain/proof/state-keys.ts'
import { toHex } from '#base/lib/bytes.ts'
import { type AccessListSource, fetchAccessList } from '#master/client/fetch-access-list.ts'

/**
 * Returns the keys in a block's access list, or undefined before Amsterdam or if the node serves no valid list.
 *
 * @throws the errors of `fetchAccessList`
 */
export async function fetchAccessListKeys(
  source: AccessListSource,
  { hash, blockAccessListHash }: Header,
): Promise<KeySet | undefined> {
  if (blockAccessListHash === undefined) return undefined

  const list = await fetchAccessList(source, hash)
  if ('refusal' in list) return undefined

  const keys = new KeySet()
  for (const { address, slots, reads } of list.accounts) keys.add(toHex(address), [...slots.keys(), ...reads])
  return keys
}
