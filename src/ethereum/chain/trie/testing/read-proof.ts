/** Test helper: a Merkle proof verifier that shares no code with the prover. */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { decodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { assert } from '#base/lib/assert.ts'
import { equalBytes } from '#base/lib/bytes.ts'

/**
 * Verifies a proof and returns the key's value, or undefined if it proves the key absent. Throws if the proof
 * is invalid.
 */
export function readLeaf(
  root: Uint8Array,
  key: Uint8Array,
  proof: readonly Uint8Array[],
): Uint8Array | undefined {
  const nibbles = [...key].flatMap((byte) => [byte >> 4, byte & 15])

  let next = 0
  const resolve = (reference: RlpItem): RlpItem => {
    if (!(reference instanceof Uint8Array)) return reference
    const node = proof[next++]
    assert(node !== undefined, 'proof must contain every node on the path')
    assert(equalBytes(keccak256(node), reference), 'node must match the hash in its parent')
    return decodeRlp(node)
  }

  let node = resolve(root)
  for (let depth = 0; ;) {
    assert(!(node instanceof Uint8Array), 'node must be an RLP list')
    if (node.length === 17) {
      const child = node[nibbles[depth++] as number] as RlpItem
      if (child instanceof Uint8Array && child.length === 0) return ended(undefined)
      node = resolve(child)
      continue
    }

    const [path, content] = node as [Uint8Array, RlpItem]
    const flag = (path[0] as number) >> 4
    const part = [...path].flatMap((byte) => [byte >> 4, byte & 15]).slice(flag & 1 ? 1 : 2)
    if (!part.every((nibble, i) => nibbles[depth + i] === nibble)) return ended(undefined)
    depth += part.length
    if (flag >= 2) return ended(content as Uint8Array)
    node = resolve(content)
  }

  function ended(value: Uint8Array | undefined): Uint8Array | undefined {
    assert(next === proof.length, 'proof must not contain extra nodes')
    return value
  }
}
