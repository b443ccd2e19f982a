//! The reasons for which a snapshot stays.

knot_core::string_enum! {
    /// Why a snapshot stays, in words for users. The most telling reasons sort first.
    pub enum Reason {
        /// A recovery would take it.
        Latest = "latest",
        /// It has newer work that the owner has neither fetched nor dismissed.
        NewerWork = "newer work",
        /// A space has yet to get its files from it.
        Awaited = "being restored",
        /// It is one of the last that users have requested.
        Requested = "requested",
        /// It undoes one of the last restores of a path or of volumes.
        Undo = "undo",
        /// It is one of the last of archives.
        Archived = "archived",
        /// The files were replaced or halved after it.
        BeforeLoss = "before a loss",
        /// It is the last of a former home, and the space has continued without its files.
        LeftBehind = "left behind",
        /// It is the last with a loose volume.
        LooseVolume = "detached volume",
        /// It stands for a month.
        Monthly = "monthly",
        /// It stands for a week.
        Weekly = "weekly",
        /// It stands for a day.
        Daily = "daily",
        /// It stands for an hour.
        Hourly = "hourly",
        /// It stands for a minute of the last hour.
        LastHour = "last hour",
        /// It is one of the newest, or stands for ten minutes.
        Recent = "recent",
        /// It is the newest that is complete, or that has all trees.
        LastGood = "last good",
        /// A space has got its files from it.
        Source = "restored",
        /// A recovery has restored it, and a former home has yet to compare its files with it.
        Baseline = "recovery source",
        /// Users need it if a recovery gives them a damaged database, or older files.
        WayBack = "recovery fallback",
        /// The last drill has restored it.
        Drilled = "last drill",
        /// It has files that a later one lacks.
        FillsGap = "fills a gap",
        /// Its space was deleted, and its turn to go has not come.
        DeletedSpace = "deleted space",
        /// Its writer was removed, and no other server removes it for now.
        RemovedServer = "removed server",
        /// The documents for a decision are missing.
        #[default]
        Undecided = "undecided",
    }
}
