/** Warns if the blocks that replicas prune will be available nowhere, because the node prunes them too. */
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import type { Finding } from '#master/profile/findings.ts'
import type { ClientProfile, Refusal, Retention } from '#master/profile/profile.ts'

/** Returns a finding unless the node, or a replica of the cluster file, keeps all blocks. */
export function checkBlockHistory(
  { blocks, storedReceipts, tx }: Pick<ClientProfile, 'blocks' | 'storedReceipts' | 'tx'>,
  file?: Pick<ClusterFile, 'machines'>,
): Finding[] {
  const keepsAll = file?.machines.some(({ processes }) =>
    processes.some(({ role, options }) => {
      const [serve, window, state] = ['serve', 'block-history', 'state-history'].map(
        (flag) => options[flag]?.text,
      )
      if (role !== 'replica' || serve === 'state') return false
      return window === 'all' || (serve === 'index' ? window === undefined : state === 'all')
    }),
  )
  if (keepsAll) return []
  const topic = 'retention'
  const start = 'replicas prune the blocks outside --block-history (default: 30d), and the node'
  if (prunes(blocks) || prunes(storedReceipts)) {
    const isUncertain = !prunes(blocks) && storedReceipts.kind === 'offered' && storedReceipts.isLowerBound
    const what = isUncertain
      ? 'may prune receipts too (the old blocks that were sampled have too few transactions to tell)'
      : 'prunes blocks or receipts too'
    const text = `${start} ${what}: a read of those that neither has gets error 4444, and a lookup by hash finds nothing`
    const remedy =
      'if callers need them, set --block-history all on two replicas, and add an upstream for what the node has already pruned'
    return [{ topic, status: 'limited', text, remedy }]
  }
  // geth does this by default.
  const text = `${start} serves them, but does not find transactions by hash once they have left its index`
  return prunes(tx) ? [{ topic, status: 'ok', text }] : []
}

function prunes(data: Retention | Refusal): boolean {
  return data.kind === 'offered' && (data.oldest > 1 || data.window !== undefined)
}
