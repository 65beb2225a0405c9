/**
 * The DAO fork (EIP-779). Before the first transaction of the fork block, the balances of the listed accounts
 * move to a refund contract, from which their owners could withdraw them.
 */
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import { bigintFrom, fromHex, toHex } from '#base/lib/bytes.ts'
import type { AccountChange, StateChanges } from '#ethereum/chain/delta/delta.ts'
import { isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'

/** The address of the refund contract. */
const REFUNDS = fromHex('0xbf4ed7b27f1d666546e30d74d50d173d20bca754')

/**
 * Computes the fork's account changes on top of `view`. As in geth, non-existent accounts are created unless
 * EIP-161 forbids it.
 */
export function daoTransition(view: StateView, rules: Rules): StateChanges {
  const removesEmptyAccounts = isActive(rules, 'spuriousDragon')

  let moved = 0n
  const changes: AccountChange[] = []
  for (const text of DRAINED) {
    const address = fromHex(`0x${text}`)
    const { account, exists } = accountAt(view, address)
    moved += account.balance
    const after = { ...account, balance: 0n }
    if (!exists && removesEmptyAccounts) continue
    changes.push({ address, after: removesEmptyAccounts && isEmpty(after) ? undefined : after })
  }

  const { account } = accountAt(view, REFUNDS)
  const after = { ...account, balance: account.balance + moved }
  if (!removesEmptyAccounts || !isEmpty(after)) changes.push({ address: REFUNDS, after })
  return { accounts: changes, slots: [], cleared: [], codes: [] }
}

type Account = Exclude<AccountChange['after'], undefined>

function accountAt(view: StateView, address: Address): { account: Account; exists: boolean } {
  const record = new Uint8Array(ACCOUNT_BYTES)
  if (view.account(address, record) !== Lookup.found)
    return { account: { nonce: 0n, balance: 0n, codeHash: fromHex(EMPTY_CODE_HASH) }, exists: false }

  return {
    account: {
      nonce: bigintFrom(record.subarray(0, 8)),
      balance: bigintFrom(record.subarray(8, 40)),
      codeHash: record.slice(40, 72),
    },
    exists: true,
  }
}

function isEmpty({ nonce, balance, codeHash }: Account): boolean {
  return nonce === 0n && balance === 0n && toHex(codeHash) === EMPTY_CODE_HASH
}

/** The drained accounts, sorted by address. */
const DRAINED = [
  '005f5cee7a43331d5a3d3eec71305925a62f34b6', '0101f3be8ebb4bbd39a2e3b9a3639d4259832fd9', '057b56736d32b86616a10f619859c6cd6f59092a',
  '06706dd3f2c9abf0a21ddcc6941d9b86f0596936', '0737a6b837f97f46ebade41b9bc3e1c509c85c53', '07f5c1e1bc2c93e0402f23341973a0e043f7bf8a',
  '0e0da70933f4c7849fc0d203f5d1d43b9ae4532d', '0ff30d6de14a8224aa97b78aea5388d1c51c1f00', '12e626b0eebfe86a56d633b9864e389b45dcb260',
  '1591fc0f688c81fbeb17f5426a162a7024d430c2', '17802f43a0137c506ba92291391a8a8f207f487d', '1975bd06d486162d5dc297798dfc41edd5d160a7',
  '1ca6abd14d30affe533b24d7a21bff4c2d5e1f3b', '1cba23d343a983e9b5cfd19496b9a9701ada385f', '200450f06520bdd6c527622a273333384d870efb',
  '21c7fdb9ed8d291d79ffd82eb2c4356ec0d81241', '23b75c2f6791eef49c69684db4c6c1f93bf49a50', '24c4d950dfd4dd1902bbed3508144a54542bba94',
  '253488078a4edf4d6f42f113d1e62836a942cf1a', '27b137a85656544b1ccb5a0f2e561a5703c6a68f', '2a5ed960395e2a49b1c758cef4aa15213cfd874c',
  '2b3455ec7fedf16e646268bf88846bd7a2319bb2', '2c19c7f9ae8b751e37aeb2d93a699722395ae18f', '304a554a310c7e546dfe434669c62820b7d83490',
  '319f70bab6845585f412ec7724b744fec6095c85', '35a051a0010aba705c9008d7a7eff6fb88f6ea7b', '3ba4d81db016dc2890c81f3acec2454bff5aada5',
  '3c02a7bc0391e86d91b7d144e61c2c01a25a79c5', '40b803a9abce16f50f36a77ba41180eb90023925', '440c59b325d2997a134c2c7c60a8c61611212bad',
  '4486a3d68fac6967006d7a517b889fd3f98c102b', '4613f3bca5c44ea06337a9e439fbc6d42e501d0a', '47e7aa56d6bdf3f36be34619660de61275420af8',
  '4863226780fe7c0356454236d3b1c8792785748d', '492ea3bb0f3315521c31f273e565b868fc090f17', '4cb31628079fb14e4bc3cd5e30c2f7489b00960c',
  '4deb0033bb26bc534b197e61d19e0733e5679784', '4fa802324e929786dbda3b8820dc7834e9134a2a', '4fd6ace747f06ece9c49699c7cabc62d02211f75',
  '51e0ddd9998364a2eb38588679f0d2c42653e4a6', '52c5317c848ba20c7504cb2c8052abd1fde29d03', '542a9515200d14b68e934e9830d91645a980dd7a',
  '5524c55fb03cf21f549444ccbecb664d0acad706', '579a80d909f346fbfb1189493f521d7f48d52238', '58b95c9a9d5d26825e70a82b6adb139d3fd829eb',
  '5c6e67ccd5849c0d29219c4f95f1a7a93b3f5dc5', '5c8536898fbb74fc7445814902fd08422eac56d0', '5d2b2e6fcbe3b11d26b525e085ff818dae332479',
  '5dc28b15dffed94048d73806ce4b7a4612a1d48f', '5f9f3392e9f62f63b8eac0beb55541fc8627f42c', '6131c42fa982e56929107413a9d526fd99405560',
  '6231b6d0d5e77fe001c2a460bd9584fee60d409b', '627a0a960c079c21c34f7612d5d230e01b4ad4c7', '63ed5a272de2f6d968408b4acb9024f4cc208ebf',
  '6966ab0d485353095148a2155858910e0965b6f9', '6b0c4d41ba9ab8d8cfb5d379c69a612f2ced8ecb', '6d87578288b6cb5549d5076a207456a1f6a63dc0',
  '6f6704e5a10332af6672e50b3d9754dc460dfa4d', '7602b46df5390e432ef1c307d4f2c9ff6d65cc97', '779543a0491a837ca36ce8c635d6154e3c4911a6',
  '77ca7b50b6cd7e2f3fa008e24ab793fd56cb15f6', '782495b7b3355efb2833d56ecb34dc22ad7dfcc4', '807640a13483f8ac783c557fcdf27be11ea4ac7a',
  '8163e7fb499e90f8544ea62bbf80d21cd26d9efd', '84ef4b2357079cd7a7c69fd7a37cd0609a679106', '86af3e9626fce1957c82e88cbf04ddf3a2ed7915',
  '8d9edb3054ce5c5774a420ac37ebae0ac02343c6', '914d1b8b43e92723e64fd0a06f5bdb8dd9b10c79', '97f43a37f595ab5dd318fb46e7a155eae057317a',
  '9aa008f65de0b923a2a4f02012ad034a5e2e2192', '9c15b54878ba618f494b38f0ae7443db6af648ba', '9c50426be05db97f5d64fc54bf89eff947f0a321',
  '9da397b9e80755301a3b32173283a91c0ef6c87e', '9ea779f907f0b315b364b0cfc39a0fde5b02a416', '9f27daea7aca0aa0446220b98d028715e3bc803d',
  '9fcd2deaff372a39cc679d5c5e4de7bafb0b1339', 'a2f1ccba9395d7fcb155bba8bc92db9bafaeade7', 'a3acf3a1e16b1d7c315e23510fdd7847b48234f6',
  'a5dc5acd6a7968a4554d89d65e59b7fd3bff0f90', 'a82f360a8d3455c5c41366975bde739c37bfeb8a', 'ac1ecab32727358dba8962a0f3b261731aad9723',
  'accc230e8a6e5be9160b8cdf2864dd2a001c28b6', 'acd87e28b0c9d1254e868b81cba4cc20d9a32225', 'adf80daec7ba8dcf15392f1ac611fff65d94f880',
  'aeeb8ff27288bdabc0fa5ebb731b6f409507516c', 'b136707642a4ea12fb4bae820f03d2562ebff487', 'b2c6f0dfbb716ac562e2d85d6cb2f8d5ee87603e',
  'b3fb0e5aba0e20e5c49d252dfd30e102b171a425', 'b52042c8ca3f8aa246fa79c3feaa3d959347c0ab', 'b9637156d330c0d605a791f1c31ba5890582fe1c',
  'bb9bc244d798123fde783fcc1c72d3bb8c189413', 'bc07118b9ac290e4622f5e77a0853539789effbe', 'bcf899e6c7d9d5a215ab1e3444c86806fa854c76',
  'be8539bfe837b67d1282b2b1d61c3f723966f049', 'c4bbd073882dd2add2424cf47d35213405b01324', 'ca544e5c4687d109611d0f8f928b53a25af72448',
  'cbb9d3703e651b0d496cdefb8b92c25aeb2171f7', 'cc34673c6c40e791051898567a1222daf90be287', 'ceaeb481747ca6c540a000c1f3641f8cef161fa7',
  'd131637d5275fd1a68a3200f4ad25c71a2a9522e', 'd164b088bd9108b60d0ca3751da4bceb207b0782', 'd1ac8b1ef1b69ff51d1d401a476e7e612414f091',
  'd343b217de44030afaa275f54d31a9317c7f441e', 'd4fe7bc31cedb7bfb8a345f31e668033056b2728', 'd9aef3a1e38a39c16b31d1ace71bca8ef58d315b',
  'da2fef9e4a3230988ff17df2165440f37e8b1708', 'dbe9b615a3ae8709af8b93336ce9b477e4ac0940', 'e308bd1ac5fda103967359b2712dd89deffb7973',
  'e4ae1efdfc53b73893af49113d8694a057b9c0d1', 'ec8e57756626fdc07c63ad2eafbd28d08e7b0ca5', 'ecd135fa4f61a655311e86238c92adcd779555d2',
  'f0b1aa0eb660754448a7937c022e30aa692fe0c5', 'f1385fb24aad0cd7432824085e42aff90886fef5', 'f14c14075d6c4ed84b86798af0956deef67365b5',
  'f4c64518ea10f995918a454158c6b61407ea345c', 'fe24cdd8648121a43a7c86d289be4dd2951ed49f',
] // biome-ignore format: one table
