/** The members of a cluster that this process may talk to, by role. Members come and go while the process runs. */
export type MemberRole = 'replica' | 'master'

/** Link addresses of all members, by role. */
export type Members = Readonly<Record<MemberRole, readonly string[]>>

export interface Directory {
  /** Calls `changed` with all addresses at once and after each change, until the returned function is called. */
  watch(role: MemberRole, changed: (addresses: readonly string[]) => void): () => void
}

/** A directory whose members are set from outside: once from options, or again each time that a file changes. */
export interface SettableDirectory extends Directory {
  set(members: Members): void
}

export function createDirectory(first: Members): SettableDirectory {
  const watching = new Map<(addresses: readonly string[]) => void, MemberRole>()
  let members = first
  return {
    watch(role, changed) {
      watching.set(changed, role)
      changed(members[role])
      return () => watching.delete(changed)
    },
    set(next) {
      members = next
      for (const [changed, role] of watching) changed(next[role])
    },
  }
}
