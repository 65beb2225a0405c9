/**
 * Member directory: the link addresses of a cluster's replicas and masters, which can change while the
 * process runs.
 */
export type MemberRole = 'replica' | 'master'

/** Link addresses of all members, by role. */
export type Members = Readonly<Record<MemberRole, readonly string[]>>

export interface Directory {
  /**
   * Calls `changed` with all addresses of the role, immediately and after each change. Returns a function
   * that unsubscribes.
   */
  watch(role: MemberRole, changed: (addresses: readonly string[]) => void): () => void
}

/** A directory that is updated from outside: once from options, or whenever a file changes. */
export interface SettableDirectory extends Directory {
  set(members: Members): void
}

/** Creates an in-memory directory that starts with the members in `first`. */
export function createDirectory(first: Members): SettableDirectory {
  const watchers = new Map<(addresses: readonly string[]) => void, MemberRole>()
  let members = first
  return {
    watch(role, changed) {
      watchers.set(changed, role)
      changed(members[role])
      return () => watchers.delete(changed)
    },
    set(next) {
      members = next
      for (const [changed, role] of watchers) changed(next[role])
    },
  }
}
