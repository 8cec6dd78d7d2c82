-- What people write needs utf8mb4, whatever the default of the database is.
ALTER TABLE chat_messages MODIFY text text CHARACTER SET utf8mb4 NOT NULL;
ALTER TABLE chat_file_texts MODIFY text mediumtext CHARACTER SET utf8mb4 NOT NULL;
-- Room names are compared exactly, as in the other dialects.
ALTER TABLE chat_rooms MODIFY name varchar(64) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL;
-- This index orders the list of rooms, and shows in the catalog that this file was applied.
ALTER TABLE chat_rooms ADD KEY chat_rooms_created (created_at);
