/** Renders the size and the growth of each store in `drover status`. */
import type { ClusterStatus, StoreSize } from '#cluster/status/contract.ts'
import { formatColumns } from '#service/options/format.ts'
import { formatSize } from '#service/snapshot/progress.ts'

/** Renders the table of stores after an empty line. Of more than `rowsMax`, it shows the largest. */
export function renderStores({ stores }: Pick<ClusterStatus, 'stores'>, rowsMax: number): readonly string[] {
  if (stores.length === 0) return []

  const largest = new Set(stores.toSorted((a, b) => b.bytes - a.bytes).slice(0, rowsMax))
  const rows = stores
    .filter((store) => largest.has(store))
    .map((store) => ['', store.id, formatSize(store.bytes), growthText(store)])

  const hidden = stores.length - rows.length
  return [
    '',
    'Stores',
    ...formatColumns([['', 'member', 'size', 'growth a day'], ...rows]),
    ...(hidden > 0 ? [`  and ${hidden} smaller; --members lists them`] : []),
  ]
}

function growthText({ bytesPerDay }: StoreSize): string {
  if (bytesPerDay === null) return '–'
  return `${bytesPerDay < 0 ? '-' : ''}${formatSize(Math.abs(bytesPerDay))}`
}
