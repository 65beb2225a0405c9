// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.37;

interface Pool {
    function mint(address, int24, int24, uint128, bytes calldata) external returns (uint256, uint256);
    function token0() external view returns (address);
    function token1() external view returns (address);
}

interface Token {
    function transfer(address, uint256) external returns (bool);
}

/// What the workload benchmark needs besides the published contracts.
contract Helper {
    event Transfer(address indexed from, address indexed to, uint256 value);

    /// Mints nested positions around tick 0. Each initialises two ticks.
    function seed(Pool pool, int24 first, int24 count, int24 spacing, uint128 liquidity) external {
        for (int24 i = first; i < first + count; i++) pool.mint(address(this), -i * spacing, i * spacing, liquidity, "");
    }

    function uniswapV3MintCallback(uint256 owed0, uint256 owed1, bytes calldata) external {
        if (owed0 > 0) Token(Pool(msg.sender).token0()).transfer(msg.sender, owed0);
        if (owed1 > 0) Token(Pool(msg.sender).token1()).transfer(msg.sender, owed1);
    }

    /// Emits logs without touching state, which gives a cheap block the receipts and the bloom filter of a full one.
    function noise(uint256 salt, uint256 count) external {
        for (uint256 i = 0; i < count; i++) {
            salt = uint256(keccak256(abi.encode(salt)));
            emit Transfer(address(uint160(salt % 50_000)), address(uint160(salt >> 96)), salt >> 200);
        }
    }

    /// Arithmetic only: Newton's method for the invariant of a stable pool of three coins, for many balances.
    function invariants(uint256 salt, uint256 count) external pure returns (uint256 sum) {
        for (uint256 i = 0; i < count; i++) {
            salt = uint256(keccak256(abi.encode(salt)));
            uint256[3] memory x = [1e24 + (salt % 1e25), 1e24 + ((salt >> 80) % 1e25), 1e24 + ((salt >> 160) % 1e25)];
            uint256 total = x[0] + x[1] + x[2];
            uint256 d = total;
            for (uint256 step = 0; step < 6; step++) {
                uint256 product = d;
                for (uint256 k = 0; k < 3; k++) product = (product * d) / (x[k] * 3);
                d = ((600 * total + product * 3) * d) / (599 * d + 4 * product);
            }
            sum += d;
        }
    }
}
