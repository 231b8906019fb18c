//! A state machine whose state is in a redb database, together with its applied index and its history id.

use std::collections::BTreeMap;
use std::path::Path;

use oarlock_node::{EntryId, Index, RestoreError, Snapshot, StateMachine, Wire, codec};
use redb::{Database, Error, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

const BALANCES: TableDefinition<&str, u64> = TableDefinition::new("balances");
const APPLIED: TableDefinition<(), Index> = TableDefinition::new("applied");
const HISTORY: TableDefinition<(), u64> = TableDefinition::new("history");

/// The panic message for a database error. A panic stops only this node, and the other nodes continue. Returning the
/// error as the command's result would be wrong: this replica would skip a command that the others apply, and diverge.
const WORKS: &str = "the database works";

#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Deposit(pub(crate) String, pub(crate) u64);
impl Wire for Deposit {}

#[derive(Debug)]
pub(crate) struct Ledger {
    database: Database,
    /// The history of the log that this ledger follows, once the node has announced it.
    history_id: Option<u64>,
}

impl Ledger {
    pub(crate) fn open(file: &Path) -> Result<Self, Error> {
        let database = Database::create(file)?;
        let transaction = database.begin_write()?;
        transaction.open_table(BALANCES)?;
        transaction.open_table(APPLIED)?;
        transaction.open_table(HISTORY)?;
        transaction.commit()?;
        Ok(Self { database, history_id: None })
    }

    pub(crate) fn balances(&self) -> Result<BTreeMap<String, u64>, Error> {
        let mut balances = BTreeMap::new();
        for row in self.database.begin_read()?.open_table(BALANCES)?.iter()? {
            let (account, balance) = row?;
            balances.insert(account.value().to_owned(), balance.value());
        }
        Ok(balances)
    }

    fn stored(&self, table: TableDefinition<'_, (), u64>) -> Result<Option<u64>, Error> {
        Ok(self.database.begin_read()?.open_table(table)?.get(())?.map(|it| it.value()))
    }

    /// Runs `change` and stores `index` as the applied index, with the history that it refers to, in one database
    /// transaction. After a crash, the database therefore has either all of these or none.
    fn write<T>(
        &self,
        index: Index,
        change: impl FnOnce(&WriteTransaction) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let transaction = self.database.begin_write()?;
        let result = change(&transaction)?;
        transaction.open_table(APPLIED)?.insert((), index)?;
        if let Some(history_id) = self.history_id {
            transaction.open_table(HISTORY)?.insert((), history_id)?;
        }
        transaction.commit()?;
        Ok(result)
    }
}

impl StateMachine for Ledger {
    type Command = Deposit;
    /// The new balance.
    type Output = u64;

    fn applied_index(&self) -> Option<Index> {
        Some(self.stored(APPLIED).expect(WORKS).unwrap_or(0))
    }

    fn applied_history_id(&self) -> Option<u64> {
        self.stored(HISTORY).expect(WORKS)
    }

    fn set_history_id(&mut self, history_id: u64) {
        self.history_id = Some(history_id);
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
