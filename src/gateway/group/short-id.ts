/**
 * Shortens gateway ids and keeps them distinct. That matters because a gateway assumes that another with the
 * same id is its own earlier run, and may take that one's place in an election (rule A6 in
 * `head/leases/README.md`).
 */
import { fnv } from '#base/lib/prng.ts'

/** Returns an id of at most this length. A longer one ends with a hash, because pod names differ only at the end. */
export function shortenId(id: string, charactersMax: number): string {
  if (id.length <= charactersMax) return id

  const hash = `-${(fnv(id) >>> 0).toString(16).padStart(8, '0')}`
  return id.slice(0, charactersMax - hash.length) + hash
}
