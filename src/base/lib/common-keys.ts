/** The intersection of two sets or maps. `Set.prototype.intersection` does the same, but cannot be called on a map. */

/** Lists the keys that both collections have. It iterates over the smaller one, and keeps its order. */
export function commonKeys<Key>(a: ReadonlySetLike<Key>, b: ReadonlySetLike<Key>): Key[] {
  const [smaller, larger] = b.size < a.size ? [b, a] : [a, b]
  return Iterator.from(smaller.keys())
    .filter((key) => larger.has(key))
    .toArray()
}
