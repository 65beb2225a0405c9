/** Options that change which head a replica names at a feed position. A gateway asks only replicas in which they are the same. */
export function headOptions({
  serve,
  prove,
}: {
  readonly serve: 'eager' | 'verified'
  readonly prove: string
}): Readonly<Record<string, string>> {
  return serve === 'verified' ? { 'proof-level': prove, serve } : { serve: 'all' }
}
