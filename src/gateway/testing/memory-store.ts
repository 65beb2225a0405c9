/** A control store in memory. It is linearizable, because each call takes effect in one step. */
import { byKey, type Item } from '#cluster/control/control.ts'
import type { GroupStore } from '#gateway/group/store.ts'

/** Creates an empty store. It ignores the leases that let a key expire, which only `drover switch` uses. */
export function createMemoryStore(): GroupStore {
  const items = new Map<string, Item>()
  let revision = 0

  return {
    list: async (prefix) => ({
      revision,
      items: [...items.values()].filter(({ key }) => key.startsWith(prefix)).sort(byKey),
    }),
    async write(puts, guards = []) {
      if (guards.some((guard) => guard.revision !== (items.get(guard.key)?.revision ?? 0)))
        return { kind: 'conflict' }

      revision++
      for (const { key, value } of puts) {
        if (value === null) items.delete(key)
        else items.set(key, { key, value, revision })
      }
      return { kind: 'done', revision }
    },
  }
}
