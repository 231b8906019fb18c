//! A state machine whose state is in a redb database, together with its applied index.

use std::collections::BTreeMap;
use std::path::Path;

use oarlock_node::{EntryId, Index, RestoreError, Snapshot, StateMachine, Wire, codec};
use redb::{Database, Error, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

const BALANCES: TableDefinition<&str, u64> = TableDefinition::new("balances");
const APPLIED: TableDefinition<(), Index> = TableDefinition::new("applied");

/// The panic message for a database error. A panic stops only this node, and the other nodes continue. Returning the
/// error as the command's result would be wrong: this replica would skip a command that the others apply, and diverge.
const WORKS: &str = "the database works";

#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Deposit(pub(crate) String, pub(crate) u64);
impl Wire for Deposit {}

#[derive(Debug)]
pub(crate) struct Ledger(Database);

impl Ledger {
    pub(crate) fn open(file: &Path) -> Result<Self, Error> {
        let database = Database::create(file)?;
        let transaction = database.begin_write()?;
        transaction.open_table(BALANCES)?;
        transaction.open_table(APPLIED)?;
        transaction.commit()?;
        Ok(Self(database))
    }

    pub(crate) fn balances(&self) -> Result<BTreeMap<String, u64>, Error> {
        let mut balances = BTreeMap::new();
        for row in self.0.begin_read()?.open_table(BALANCES)?.iter()? {
            let (account, balance) = row?;
            balances.insert(account.value().to_owned(), balance.value());
        }
        Ok(balances)
    }

    fn stored_index(&self) -> Result<Index, Error> {
        Ok(self.0.begin_read()?.open_table(APPLIED)?.get(())?.map_or(0, |index| index.value()))
    }

    /// Runs `change` and stores `index` as the applied index, in one database transaction. After a crash, the database
    /// therefore has either both or neither.
    fn write<T>(
        &self,
        index: Index,
        change: impl FnOnce(&WriteTransaction) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let transaction = self.0.begin_write()?;
        let result = change(&transaction)?;
        transaction.open_table(APPLIED)?.insert((), index)?;
        transaction.commit()?;
        Ok(result)
    }
}

impl StateMachine for Ledger {
    type Command = Deposit;
    /// The new balance.
    type Output = u64;

    fn applied_index(&self) -> Option<Index> {
        Some(self.stored_index().expect(WORKS))
    }

    fn apply(&mut self, id: EntryId, Deposit(account, amount): Deposit) -> u64 {
        let deposit = |transaction: &WriteTransaction| {
            let mut table = transaction.open_table(BALANCES)?;
            let balance = table.get(&*account)?.map_or(0, |it| it.value()).saturating_add(amount);
            table.insert(&*account, balance)?;
            Ok(balance)
        };
        self.write(id.index, deposit).expect(WORKS)
    }

    fn snapshot(&self) -> Vec<u8> {
        codec::encode(&self.balances().expect(WORKS)).expect("plain data can be encoded")
    }

    fn restore_from(&mut self, snapshot: &Snapshot) -> Result<(), RestoreError> {
        let balances: BTreeMap<String, u64> = codec::decode(&snapshot.bytes())?;
        let replace = |transaction: &WriteTransaction| {
            transaction.delete_table(BALANCES)?;
            let mut table = transaction.open_table(BALANCES)?;
            for (account, balance) in balances {
                table.insert(&*account, balance)?;
            }
            Ok(())
        };
        self.write(snapshot.meta.last_included.index, replace)
            .map_err(|error| RestoreError(error.to_string()))
    }

    /// A node calls only `restore_from`.
    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Err(RestoreError("a ledger needs the snapshot's index".to_owned()))
    }
}
